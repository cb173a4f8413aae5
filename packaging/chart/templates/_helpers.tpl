{{/*
A StatefulSet's name may have 52 characters, of which etcd's suffix takes 5. A name that has to be changed gets a hash,
so that it stays unique. Under an alias, .Chart.Name is that alias.
*/}}
{{- define "tarrymq.name" -}}
{{- $wanted := eq .Release.Name .Chart.Name | ternary .Release.Name (printf "%s-%s" .Release.Name .Chart.Name) -}}
{{- $wanted = .Values.fullnameOverride | default $wanted -}}
{{- if regexMatch "^[a-z]([-a-z0-9]{0,45}[a-z0-9])?$" $wanted -}}
{{- $wanted -}}
{{- else -}}
{{- $plain := regexReplaceAll "[^a-z0-9]+" (lower $wanted) "-" -}}
{{- regexReplaceAll "^([^a-z])" $plain "mq-${1}" | trunc 38 | trimSuffix "-" }}-{{ sha256sum $wanted | trunc 8 -}}
{{- end -}}
{{- end -}}

{{- define "tarrymq.clustered" -}}
{{- if eq (int .Values.replicas) 3 }}true{{ end -}}
{{- end -}}

{{- define "tarrymq.ownEtcd" -}}
{{- if and (include "tarrymq.clustered" .) (not .Values.etcd.endpoints) }}true{{ end -}}
{{- end -}}

{{/* Releases that share an etcd must differ in this name. */}}
{{- define "tarrymq.clusterName" -}}
{{- (.Values.settings).cluster_name | default (printf "%s.%s" .Release.Namespace (include "tarrymq.name" .)) -}}
{{- end -}}

{{- define "tarrymq.secretName" -}}
{{- .Values.auth.existingSecret | default (include "tarrymq.name" .) -}}
{{- end -}}

{{/* What the volumes were made for. */}}
{{- define "tarrymq.layout" -}}
{{- if include "tarrymq.clustered" . -}}
three nodes with {{ .Values.etcd.endpoints | empty | ternary "the chart's" "an existing" }} etcd and the cluster_name {{ include "tarrymq.clusterName" . }}
{{- else -}}
one node
{{- end -}}
{{- end -}}

{{/* The next five take a list of the chart's context and a component, which is "broker" or "etcd". */}}
{{- define "tarrymq.selector" -}}
app.kubernetes.io/name: tarrymq
app.kubernetes.io/instance: {{ include "tarrymq.name" (first .) | quote }}
app.kubernetes.io/component: {{ last . }}
{{- end -}}

{{- define "tarrymq.labels" -}}
{{ include "tarrymq.selector" . }}
app.kubernetes.io/version: {{ (first .).Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ (first .).Release.Service }}
{{- end -}}

{{- define "tarrymq.metadata" -}}
name: {{ printf "%s%s" (include "tarrymq.name" (first .)) (eq (last .) "etcd" | ternary "-etcd" "") | quote }}
namespace: {{ (first .).Release.Namespace | quote }}
labels: {{- include "tarrymq.labels" . | nindent 2 }}
{{- end -}}

{{- define "tarrymq.podSpec" -}}
{{- $values := (first .).Values -}}
{{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" (include "tarrymq.selector" . | fromYaml)) -}}
{{- $rule := eq $values.antiAffinity "required" | ternary $term (dict "weight" 100 "podAffinityTerm" $term) -}}
{{- $apart := dict (printf "%sDuringSchedulingIgnoredDuringExecution" $values.antiAffinity) (list $rule) -}}
# The variables of a Service named tarrymq or etcd would look like settings.
enableServiceLinks: false
automountServiceAccountToken: false
affinity: {{- merge (deepCopy ($values.affinity | default dict)) (dict "podAntiAffinity" $apart) | toYaml | nindent 2 }}
securityContext: {{- toYaml $values.podSecurityContext | nindent 2 }}
{{- range $key := list "imagePullSecrets" "nodeSelector" "tolerations" "priorityClassName" }}
{{- with index $values $key }}
{{ $key }}: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}
{{- end -}}

{{- define "tarrymq.disruptionBudget" -}}
{{- if (first .).Values.podDisruptionBudget.enabled }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {{- include "tarrymq.metadata" . | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "tarrymq.selector" . | nindent 6 }}
{{- end }}
{{- end -}}

{{- define "tarrymq.containerSecurity" -}}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end -}}

{{- define "tarrymq.claimSpec" -}}
accessModes: [ReadWriteOnce]
resources: {requests: {storage: {{ quote .size }}}}
{{- with .storageClass }}
storageClassName: {{ quote . }}
{{- end }}
{{- end -}}

{{/* The clients' ports by name. A closed port is 0. */}}
{{- define "tarrymq.ports" -}}
{{- $plain := not .Values.tls.only -}}
{{- $tls := not (empty .Values.tls.existingSecret) -}}
amqp: {{ ternary 5672 0 $plain }}
http: {{ ternary 15672 0 $plain }}
amqps: {{ ternary 5671 0 $tls }}
https: {{ ternary 15671 0 $tls }}
{{- end -}}

{{/* The settings file. */}}
{{- define "tarrymq.settings" -}}
{{- $name := include "tarrymq.name" . -}}
{{- $all := dict "default_user" .Values.auth.username -}}
{{- range $port, $number := include "tarrymq.ports" . | fromYaml -}}
  {{- $_ := set $all (printf "%s_port" $port) $number -}}
{{- end -}}
{{- if .Values.tls.existingSecret -}}
  {{- $_ := merge $all (dict "tls_cert" "/etc/tarrymq/tls/tls.crt" "tls_key" "/etc/tarrymq/tls/tls.key") -}}
{{- end -}}
{{- if or .Values.definitions .Values.existingDefinitionsSecret -}}
  {{- $_ := set $all "load_definitions" "/etc/tarrymq/definitions" -}}
{{- end -}}
{{- if include "tarrymq.clustered" . -}}
  {{- $etcd := .Values.etcd -}}
  {{- $own := list -}}
  {{- range until 3 }}{{ $own = append $own (printf "http://%s-etcd-%d.%s-etcd:2379" $name . $name) }}{{ end -}}
  {{- $_ := set $all "etcd_endpoints" ($etcd.endpoints | default $own) -}}
  {{- $_ := set $all "cluster_name" (include "tarrymq.clusterName" .) -}}
  {{- /* The broker's default lets the first node confirm alone while the others have not started yet. */ -}}
  {{- $_ := set $all "cluster_min_in_sync" 2 -}}
  {{- $_ := set $all "cluster_secret_file" "/etc/tarrymq/config/cluster.secret" -}}
  {{- if $etcd.user -}}
    {{- $_ := merge $all (dict "etcd_user" $etcd.user "etcd_password_file" "/etc/tarrymq/config/etcd.password") -}}
  {{- end -}}
  {{- if $etcd.caSecret -}}
    {{- $_ := set $all "etcd_ca_file" "/etc/tarrymq/config/etcd-ca.crt" -}}
  {{- end -}}
  {{- if $etcd.certificateSecret -}}
    {{- $_ := merge $all (dict "etcd_cert_file" "/etc/tarrymq/config/etcd.crt" "etcd_key_file" "/etc/tarrymq/config/etcd.key") -}}
  {{- end -}}
{{- end -}}
{{- $oauth := .Values.oauth | default dict -}}
{{- range $key, $value := omit $oauth "aliases" "caSecret" "existingSecret" -}}
  {{- if $value }}{{ $_ := set $all (printf "oauth_%s" (snakecase $key)) $value }}{{ end -}}
{{- end -}}
{{- if $oauth.caSecret }}{{ $_ := set $all "oauth_ca" "/etc/tarrymq/config/oauth-ca.crt" }}{{ end -}}
{{- if $oauth.existingSecret }}{{ $_ := set $all "oauth_client_secret_file" "/etc/tarrymq/config/oauth.secret" }}{{ end -}}
{{- range $key, $value := .Values.settings -}}
  {{- if not (kindIs "invalid" $value) }}{{ $_ := set $all $key $value }}{{ end -}}
{{- end -}}
{{/* These JSON values are also TOML, apart from the character DEL. Unlike toToml, toJson keeps whole numbers whole. */}}
{{- range $key, $value := $all -}}
{{ $key }} = {{ toJson $value | replace "\x7f" "\\u007f" }}
{{ end -}}
{{- range $role, $scopes := $oauth.aliases }}{{ if $scopes -}}
oauth.aliases.{{ toJson $role }} = {{ toJson $scopes }}
{{ end }}{{ end -}}
{{- end -}}

{{- define "tarrymq.definitions" -}}
{{- kindIs "string" .Values.definitions | ternary .Values.definitions (toJson .Values.definitions) -}}
{{- end -}}
