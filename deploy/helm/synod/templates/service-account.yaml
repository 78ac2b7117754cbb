{{- $identity := (.Values.backup).webIdentity }}
{{- if and ($identity).roleArn (not ($identity).serviceAccount) }}
# The identity of the server pods for backups. It has no rights in Kubernetes.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "synod.name" . }}
  labels: {{- include "synod.labels" . | nindent 4 }}
automountServiceAccountToken: false
{{- end }}
