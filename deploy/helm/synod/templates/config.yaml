apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "synod.name" . }}
  labels: {{- include "synod.labels" . | nindent 4 }}
data: {{- include "synod.options" . | trim | nindent 2 }}
{{- $keys := list "password" "admin-password" "metrics-password" "peer-secret" }}
{{- $old := (lookup "v1" "Secret" .Release.Namespace (include "synod.authSecret" .)).data | default dict }}
{{- if .Values.auth.existingSecret }}
{{- range $keys }}
{{- if and $old (not (get $old .)) }}
{{- fail (printf "the Secret %s has no key %s; add it with a long random value" $.Values.auth.existingSecret .) }}
{{- end }}
{{- end }}
{{- else }}
---
# The Secret outlives the release, as the volumes do.
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "synod.authSecret" . }}
  labels: {{- include "synod.labels" . | nindent 4 }}
  annotations:
    helm.sh/resource-policy: keep
data:
  {{- range $keys }}
  {{ . }}: {{ get $old . | default (randAlphaNum 32 | b64enc) | quote }}
  {{- end }}
{{- end }}
