apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "synod.name" . }}
  labels: {{- include "synod.labels" . | nindent 4 }}
data: {{- include "synod.options" . | trim | nindent 2 }}
{{- if not .Values.auth.existingSecret }}
{{- $old := (lookup "v1" "Secret" .Release.Namespace (include "synod.authSecret" .)).data | default dict }}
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
  {{- range list "password" "peer-secret" }}
  {{ . }}: {{ get $old . | default (randAlphaNum 32 | b64enc) | quote }}
  {{- end }}
{{- end }}
