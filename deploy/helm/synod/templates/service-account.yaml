{{- $identity := (.Values.backup).webIdentity }}
{{- if and (or ($identity).roleArn (.Values.oidc).issuer) (not ($identity).serviceAccount) }}
# The identity of the server pods for backups and for fetching the keys of tokens. The chart grants
# it no rights in Kubernetes.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "synod.name" . }}
  labels: {{- include "synod.labels" . | nindent 4 }}
automountServiceAccountToken: false
{{- end }}
