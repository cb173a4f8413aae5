{{- $name := include "tarrymq.name" . -}}
{{- $broker := list . "broker" -}}
{{- $clustered := include "tarrymq.clustered" . -}}
{{- $settings := .Values.settings | default dict -}}
{{- $http := .Values.tls.only | ternary "https" "http" -}}
{{- $ports := include "tarrymq.ports" . | fromYaml -}}
{{- $volumes := dict "config" "/etc/tarrymq/config" "data" "/var/lib/tarrymq" -}}
{{- $annotations := dict "tarrymq/settings" (include "tarrymq.settings" .) -}}
{{- if .Values.definitions -}}
  {{- $_ := set $annotations "tarrymq/definitions-checksum" (include "tarrymq.definitions" . | sha256sum) -}}
{{- end -}}
apiVersion: apps/v1
kind: StatefulSet
metadata: {{- include "tarrymq.metadata" $broker | nindent 2 }}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ $name }}-nodes
  # After a stop of all nodes, none gets ready without a second one.
  podManagementPolicy: Parallel
  {{- if .Values.maintenance }}
  updateStrategy: {type: OnDelete}
  {{- else }}
  updateStrategy: {type: RollingUpdate, rollingUpdate: {partition: 0}}
  {{- end }}
  selector:
    matchLabels: {{- include "tarrymq.selector" $broker | nindent 6 }}
  template:
    metadata:
      labels: {{- merge (include "tarrymq.selector" $broker | fromYaml) (.Values.podLabels | default dict) | toYaml | nindent 8 }}
      # The settings are a part of the pod. A change therefore restarts it, and a mistake reaches only the first of three.
      annotations: {{- merge $annotations (.Values.podAnnotations | default dict) | toYaml | nindent 8 }}
    spec: {{- include "tarrymq.podSpec" $broker | nindent 6 }}
      terminationGracePeriodSeconds: {{ div (add ($settings.shutdown_timeout_ms | default 10000) ($settings.goodbye_timeout_ms | default 1000)) 1000 | add 60 }}
      volumes:
        - name: config
          projected:
            defaultMode: 288   # 0440
            sources:
              - downwardAPI:
                  items: [{path: tarrymq.toml, fieldRef: {fieldPath: "metadata.annotations['tarrymq/settings']"}}]
              {{- if $clustered }}
              - secret: {name: {{ include "tarrymq.secretName" . | quote }}, items: [{key: cluster-secret, path: cluster.secret}]}
              {{- end }}
              {{- with (.Values.oauth).existingSecret }}
              - secret: {name: {{ quote . }}, items: [{key: client-secret, path: oauth.secret}]}
              {{- end }}
              {{- with (.Values.oauth).caSecret }}
              - secret: {name: {{ quote . }}, items: [{key: ca.crt, path: oauth-ca.crt}]}
              {{- end }}
              {{- with .Values.etcd.passwordSecret }}
              - secret: {name: {{ quote . }}, items: [{key: password, path: etcd.password}]}
              {{- end }}
              {{- with .Values.etcd.caSecret }}
              - secret: {name: {{ quote . }}, items: [{key: ca.crt, path: etcd-ca.crt}]}
              {{- end }}
              {{- with .Values.etcd.certificateSecret }}
              - secret: {name: {{ quote . }}, items: [{key: tls.crt, path: etcd.crt}, {key: tls.key, path: etcd.key}]}
              {{- end }}
        {{- with .Values.tls.existingSecret }}
        {{- $_ := set $volumes "tls" "/etc/tarrymq/tls" }}
        - name: tls
          projected: {defaultMode: 288, sources: [{secret: {name: {{ quote . }}}}]}
        {{- end }}
        {{- if or .Values.definitions .Values.existingDefinitionsSecret }}
        {{- $_ := set $volumes "definitions" "/etc/tarrymq/definitions" }}
        - name: definitions
          projected:
            defaultMode: 288
            sources:
              {{- if .Values.definitions }}
              - secret: {name: {{ $name }}-definitions}
              {{- end }}
              {{- with .Values.existingDefinitionsSecret }}
              - secret: {name: {{ quote . }}}
              {{- end }}
        {{- end }}
        {{- if .Values.persistence.backups.enabled }}
        {{- $_ := set $volumes "backups" "/var/lib/tarrymq-backups" }}
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      containers:
        - name: tarrymq
          image: {{ printf "%s:%s" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          {{- include "tarrymq.containerSecurity" . | nindent 10 }}
          resources: {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            {{- range $volume, $path := $volumes }}
            - {name: {{ $volume }}, mountPath: {{ $path }}}
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            {{- range $port, $number := $ports }}
            {{- if $number }}
            - {name: {{ $port }}, containerPort: {{ $number }}}
            {{- end }}
            {{- end }}
            - {name: metrics, containerPort: 15692}
            {{- if $clustered }}
            - {name: cluster, containerPort: 25672}
            {{- end }}
          env:
            - {name: TARRYMQ_CONFIG, value: /etc/tarrymq/config/tarrymq.toml}
            {{- range list "TARRYMQ_DEFAULT_PASSWORD" "TARRYMQCTL_PASSWORD" }}
            - {name: {{ . }}, valueFrom: {secretKeyRef: {name: {{ include "tarrymq.secretName" $ | quote }}, key: password}}}
            {{- end }}
            - name: TARRYMQCTL_URI
              value: {{ $http }}://{{ urlquery .Values.auth.username | replace "+" "%20" }}@127.0.0.1:{{ get $ports $http }}
            {{- if eq (toString $settings.default_user_loopback_only) "true" }}
            # The image's variable would override the file.
            - {name: TARRYMQ_DEFAULT_USER_LOOPBACK_ONLY, value: "true"}
            {{- end }}
            {{- if $clustered }}
            - {name: TARRYMQCTL_SECRET_FILE, value: /etc/tarrymq/config/cluster.secret}
            - {name: TARRYMQ_CLUSTER_NODE, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            # For some time after a restart, the pod's name in the DNS still leads to its old address.
            - {name: TARRYMQ_CLUSTER_ADVERTISE, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
            {{- end }}
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          readinessProbe:
            httpGet:
              scheme: {{ upper $http }}
              port: {{ $http }}
              path: /api/health/checks/{{ if $clustered }}node-is-in-sync{{ else }}is-in-service{{ end }}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 3
          {{- if .Values.maintenance }}
          command: [sh, -c, "trap 'exit 0' TERM; while :; do sleep 1; done"]
          {{- else }}
          # A single node opens its ports only after its recovery, which may take any time.
          startupProbe: {tcpSocket: {port: metrics}, periodSeconds: 2, failureThreshold: 100000000}
          # A node of a cluster keeps this port open while it recovers or waits for a leader.
          livenessProbe: {tcpSocket: {port: metrics}, periodSeconds: 10, timeoutSeconds: 5, failureThreshold: 6}
          {{- if $clustered }}
          # The Service gets time to drop this node, and a node that is away gets time to return. SIGTERM then makes a
          # leader hand over. The certificate is not made out to the loopback address.
          lifecycle:
            preStop:
              exec:
                command: [sh, -c, "sleep 2; tarrymqctl --insecure --timeout 40 cluster await-in-sync --nodes 3"]
          {{- end }}
          {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
        annotations: {tarrymq/layout: {{ include "tarrymq.layout" . | quote }}}
      spec: {{- include "tarrymq.claimSpec" .Values.persistence.data | nindent 8 }}
    {{- if .Values.persistence.backups.enabled }}
    - metadata: {name: backups}
      spec: {{- include "tarrymq.claimSpec" .Values.persistence.backups | nindent 8 }}
    {{- end }}
{{- if $clustered }}
{{- include "tarrymq.disruptionBudget" $broker }}
{{- end }}
