{{/* The prefix of all names. It leaves room for the suffixes within 63 characters. */}}
{{- define "synod.name" -}}
{{- $name := ternary .Release.Name (printf "%s-synod" .Release.Name) (contains "synod" .Release.Name) -}}
{{- if gt (len $name) 50 -}}
{{- fail (printf "the name %s is longer than 50 characters; choose a shorter release name" $name) -}}
{{- end -}}
{{- $name -}}
{{- end }}

{{/* The domain under which each pod has its own name. */}}
{{- define "synod.domain" -}}
{{ include "synod.name" . }}-headless.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{- define "synod.firstPod" -}}
{{ include "synod.name" . }}-0.{{ include "synod.domain" . }}
{{- end }}

{{- define "synod.authSecret" -}}
{{ .Values.auth.existingSecret | default (printf "%s-auth" (include "synod.name" .)) }}
{{- end }}

{{/* The number of pods before this upgrade, or 0. */}}
{{- define "synod.currentReplicas" -}}
{{- $old := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "synod.name" .) -}}
{{ int (.Values.hooks.currentReplicas | default (dig "spec" "replicas" 0 $old)) }}
{{- end }}

{{/* Selects the server pods, but not the pods of hooks. */}}
{{- define "synod.selector" -}}
app.kubernetes.io/name: synod
app.kubernetes.io/instance: {{ .Release.Name | quote }}
app.kubernetes.io/component: server
{{- end }}

{{- define "synod.labels" -}}
app.kubernetes.io/name: synod
app.kubernetes.io/instance: {{ .Release.Name | quote }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end }}

{{/* The pod fields that servers and hooks share. Service links are off, because a Service named
synod would define SYNOD_PORT, which is an option of the server. */}}
{{- define "synod.pod" -}}
enableServiceLinks: false
automountServiceAccountToken: false
securityContext:
  runAsNonRoot: true
  runAsUser: 1000
  runAsGroup: 1000
  fsGroup: 1000
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ . | quote }}
  {{- end }}
{{- end }}
{{- with .Values.nodeSelector }}
nodeSelector: {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.tolerations }}
tolerations: {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.priorityClassName }}
priorityClassName: {{ . | quote }}
{{- end }}
{{- end }}

{{- define "synod.container" -}}
image: "{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
imagePullPolicy: {{ .Values.image.pullPolicy }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]
{{- end }}

{{/* The login of synod's administrative commands, in hooks and in `kubectl exec`. */}}
{{- define "synod.adminEnv" -}}
- name: SYNOD_USER
  value: admin
- name: SYNOD_PASSWORD
  valueFrom:
    secretKeyRef: {name: {{ include "synod.authSecret" . }}, key: admin-password}
{{- end }}

{{/* The cluster's first users. `default` gets its password from SYNOD_REQUIREPASS, so that the
Secret alone decides it. */}}
{{- define "synod.users" -}}
user default on nopass {{ .Values.auth.applicationRules | default "~* &* +@all -@admin -flushall -flushdb -swapdb -delmatch +config|get" }}
user admin on ~* &* +@all >$(SYNOD_PASSWORD)
user metrics on +info >$(METRICS_PASSWORD)
{{- range $account, $rules := (.Values.oidc).serviceAccounts }}
user oidc:system:serviceaccount:{{ $account }} on {{ $rules }}
{{- end }}
{{- end }}

{{/* The variables of backup.webIdentity, for the server and the restore. */}}
{{- define "synod.webIdentityEnv" -}}
- {name: AWS_ROLE_ARN, value: {{ .Values.backup.webIdentity.roleArn | quote }}}
- {name: AWS_WEB_IDENTITY_TOKEN_FILE, value: /etc/synod/web-identity/token}
{{- end }}

{{/* The mounts that the server and the restore share. */}}
{{- define "synod.dataMounts" -}}
- {name: data, mountPath: /data}
{{- if ((.Values.backup).webIdentity).roleArn }}
- {name: web-identity, mountPath: /etc/synod/web-identity, readOnly: true}
{{- end }}
{{- if (.Values.backup).existingClaim }}
- {name: backup, mountPath: /backup}
{{- end }}
{{- if (.Values.encryption).existingSecret }}
- {name: encryption, mountPath: /etc/synod/encryption, readOnly: true}
{{- end }}
{{- end }}

{{/* The server's options as environment variables. Helm reads numbers in a values file as floating
point, and would print large ones with an exponent. The data is in a subdirectory, which synod can
make private, because root owns the volume. */}}
{{- define "synod.options" -}}
{{- $name := include "synod.name" . }}
{{- $seeds := list }}
{{- range until (int .Values.seeds) }}
{{- $seeds = append $seeds (printf "%s-%d.%s" $name . (include "synod.domain" $)) }}
{{- end }}
{{- $service := printf "%s.%s" $name .Release.Namespace }}
{{- $hosts := list $name $service (printf "%s.svc" $service) (printf "%s.svc.%s" $service .Values.clusterDomain) }}
{{- $options := dict "data" "/data/synod" "listen" "0.0.0.0:6379" "peer" "0.0.0.0:16379" "http" "0.0.0.0:7379"
      "seeds" (join "," $seeds) "bootstrap" "no" "secret-file" "/etc/synod/auth/peer-secret"
      "http-hosts" (join "," (concat $hosts .Values.console.hosts)) }}
{{- if .Values.tls.existingSecret }}
{{- $options = merge $options (dict "tls-only" "yes" "tls-cluster" "yes" "tls-cert-file" "/etc/synod/tls/tls.crt"
      "tls-key-file" "/etc/synod/tls/tls.key" "tls-ca-cert-file" "/etc/synod/tls/ca.crt") }}
{{- end }}
{{- with (.Values.backup).target }}
{{- $_ := set $options "backup-target" . }}
{{- end }}
{{- if (.Values.encryption).existingSecret }}
{{- $_ := set $options "encryption-key-file" "/etc/synod/encryption/master.key" }}
{{- end }}
{{- with (.Values.oidc).issuer }}
{{- /* The issuer's own address may be unreachable from a pod, but the API server has the same keys. */}}
{{- $options = merge $options (dict "oidc-issuer" . "oidc-audience" ($.Values.oidc.audience | default $service)
      "oidc-keys" "https://kubernetes.default.svc/openid/v1/jwks" "oidc-ca-file" "/etc/synod/kubernetes/ca.crt"
      "oidc-bearer-file" "/etc/synod/kubernetes/token") }}
{{- end }}
{{- range $key, $value := .Values.config }}
{{- if or (hasKey $options $key) (has $key (list "announce" "zone" "requirepass" "acl-users" "aclfile" "port" "bind" "initial-size" "witness")) }}
{{- fail (printf "config.%s conflicts with the options that the chart sets; remove it" $key) }}
{{- end }}
{{- if kindIs "bool" $value }}{{ $value = ternary "yes" "no" $value }}{{ end }}
{{- if kindIs "float64" $value }}{{ $value = int64 $value }}{{ end }}
{{- $_ := set $options $key $value }}
{{- end }}
{{- range $key, $value := $options }}
SYNOD_{{ $key | upper | replace "-" "_" }}: {{ $value | quote }}
{{- end }}
{{- end }}

{{/* A hook Job that runs synod commands one after the other. Takes root, name, events, retries,
seconds and steps; a step is a list of a container name and the arguments. Every step can be repeated.
A Job that failed is kept for its logs until the next attempt. */}}
{{- define "synod.job" -}}
{{- $root := .root -}}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "synod.name" $root }}-{{ .name }}
  labels: {{- include "synod.labels" $root | nindent 4 }}
  annotations:
    helm.sh/hook: {{ .events }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: {{ .retries }}
  activeDeadlineSeconds: {{ int .seconds }}
  template:
    metadata:
      labels:
        {{- include "synod.labels" $root | nindent 8 }}
        app.kubernetes.io/component: hook
    spec:
      restartPolicy: Never
      {{- include "synod.pod" $root | nindent 6 }}
      {{- range $field, $steps := dict "initContainers" (initial .steps) "containers" (list (last .steps)) }}
      {{- if $steps }}
      {{ $field }}:
        {{- range $steps }}
        - name: {{ first . }}
          {{- include "synod.container" $root | nindent 10 }}
          args: {{ toJson (rest .) }}
          env:
            {{- /* Health checks need no login, so they also work before an upgrade adds `admin`. */}}
            {{- if ne (index . 1) "health" }}
            {{- include "synod.adminEnv" $root | nindent 12 }}
            {{- end }}
            - name: SYNOD_HTTP
              value: {{ include "synod.firstPod" $root }}:7379
            {{- if $root.Values.tls.existingSecret }}
            - name: SYNOD_CACERT
              value: /etc/synod/tls/ca.crt
            - name: SYNOD_TLS_ONLY
              value: "yes"
          volumeMounts:
            - {name: tls, mountPath: /etc/synod/tls, readOnly: true}
            {{- end }}
          resources:
            requests: {cpu: 10m, memory: 64Mi}
            limits: {memory: 64Mi}
        {{- end }}
      {{- end }}
      {{- end }}
      {{- with $root.Values.tls.existingSecret }}
      volumes:
        - name: tls
          secret:
            secretName: {{ . }}
            items: [{key: ca.crt, path: ca.crt}]
      {{- end }}
{{- end }}
