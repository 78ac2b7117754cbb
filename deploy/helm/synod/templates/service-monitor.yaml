{{- if .Values.serviceMonitor.enabled }}
# Basic authentication takes the user name from a Secret too.
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "synod.name" . }}-metrics
  labels: {{- include "synod.labels" . | nindent 4 }}
data:
  username: {{ b64enc "metrics" }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "synod.name" . }}
  labels: {{- merge (include "synod.labels" . | fromYaml) .Values.serviceMonitor.labels | toYaml | nindent 4 }}
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: synod
      app.kubernetes.io/instance: {{ .Release.Name | quote }}
      app.kubernetes.io/component: headless
  endpoints:
    - port: http
      path: /metrics
      interval: {{ .Values.serviceMonitor.interval }}
      basicAuth:
        username: {name: {{ include "synod.name" . }}-metrics, key: username}
        password: {name: {{ include "synod.authSecret" . }}, key: metrics-password}
      {{- with .Values.tls.existingSecret }}
      scheme: https
      tlsConfig:
        serverName: {{ include "synod.firstPod" $ }}
        ca:
          secret: {name: {{ . }}, key: ca.crt}
      {{- end }}
{{- end }}
