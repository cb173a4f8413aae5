{{- /* It renders nothing, and refuses what values.schema.json cannot explain or see. */ -}}
{{- $name := include "tarrymq.name" . -}}
{{- $etcd := .Values.etcd -}}

{{- $owned := dict
  "^(data_dir|bind|[a-z]+_port|cluster_(node|bind|advertise))$" "the pods and Services depend on it"
  "^(default_user|default_password(_file)?|cluster_secret_file)$" "use the values below auth"
  "^http_proxy_protocol" "the probes send no PROXY header"
  "^tls_(cert|key)$" "use tls.existingSecret"
  "^load_definitions$" "use definitions or existingDefinitionsSecret"
  "^oauth_(issuer|client_id|pages_url)$" "use the values below oauth"
  "^oauth_client_secret$" "use oauth.existingSecret, because the pods show their settings"
  "^etcd_" "use the values below etcd" -}}
{{- range $key, $_ := .Values.settings -}}
  {{- range $pattern, $advice := $owned -}}
    {{- if regexMatch $pattern $key }}{{ fail (printf "settings.%s is set by the chart: %s" $key $advice) }}{{ end -}}
  {{- end -}}
{{- end -}}
{{- $clusterTls := eq (toString (.Values.settings).cluster_tls) "true" -}}
{{- if and (or .Values.tls.only $clusterTls) (not .Values.tls.existingSecret) -}}
  {{- fail "tls.only and settings.cluster_tls need a certificate in tls.existingSecret" -}}
{{- end -}}
{{- if and (or $etcd.endpoints $clusterTls) (not (include "tarrymq.clustered" .)) -}}
  {{- fail "etcd.endpoints and settings.cluster_tls need replicas: 3" -}}
{{- end -}}
{{- if and .Values.auth.password .Values.auth.existingSecret -}}
  {{- fail "set either auth.password or auth.existingSecret" -}}
{{- end -}}
{{- if and (or $etcd.user $etcd.passwordSecret $etcd.caSecret $etcd.certificateSecret) (not $etcd.endpoints) -}}
  {{- fail "a login or a certificate for etcd needs etcd.endpoints, because the chart's own etcd has neither" -}}
{{- end -}}
{{- if ne (empty $etcd.user) (empty $etcd.passwordSecret) -}}
  {{- fail "etcd.user and etcd.passwordSecret must be set together" -}}
{{- end -}}
{{- $oauth := .Values.oauth | default dict -}}
{{- if and (values $oauth | compact) (not $oauth.issuer) -}}
  {{- fail "the values below oauth need oauth.issuer" -}}
{{- end -}}
{{- if ne (empty $oauth.clientId) (empty $oauth.pagesUrl) -}}
  {{- fail "oauth.clientId and oauth.pagesUrl must be set together" -}}
{{- end -}}
{{- if and .Values.definitions (hasKey (include "tarrymq.definitions" . | fromJson) "Error") -}}
  {{- fail (printf "definitions is not a JSON object: %s" (include "tarrymq.definitions" . | fromJson).Error) -}}
{{- end -}}

{{- /* The volumes outlive the release. Where lookup finds nothing, the API server still refuses to change the claims. */ -}}
{{- $set := lookup "apps/v1" "StatefulSet" .Release.Namespace $name -}}
{{- $claims := dig "spec" "volumeClaimTemplates" list $set -}}
{{- range until 3 -}}
  {{- $claims = append $claims (lookup "v1" "PersistentVolumeClaim" $.Release.Namespace (printf "data-%s-%d" $name .)) -}}
{{- end -}}
{{- $layout := include "tarrymq.layout" . -}}
{{- range $claims -}}
  {{- $had := dig "metadata" "annotations" "tarrymq/layout" $layout . -}}
  {{- if ne $had $layout -}}
    {{- fail (printf "the volumes of %s were made for %s, and using them for %s could lose messages. Install a second release and move the data with a backup, or uninstall this one and delete its PersistentVolumeClaims." $name $had $layout) -}}
  {{- end -}}
{{- end -}}
{{- if $set -}}
  {{- $hadTls := dig "spec" "template" "metadata" "annotations" "tarrymq/settings" "" $set | regexMatch "(?m)^cluster_tls = \"?true" -}}
  {{- if ne $hadTls $clusterTls -}}
    {{- fail "settings.cluster_tls must change on all nodes at once. Uninstall the release, which keeps its data, and install it with the new value." -}}
  {{- end -}}
{{- end -}}
