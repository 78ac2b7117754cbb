# Gives each pod a name. Nodes must reach each other before they can become ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "synod.name" . }}-headless
  labels:
    {{- include "synod.labels" . | nindent 4 }}
    app.kubernetes.io/component: headless
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "synod.selector" . | nindent 4 }}
  ports:
    - {name: client, port: 6379, targetPort: client}
    - {name: peer, port: 16379, targetPort: peer}
    - {name: http, port: 7379, targetPort: http}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "synod.name" . }}
  labels: {{- include "synod.labels" . | nindent 4 }}
  {{- with .Values.service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  selector: {{- include "synod.selector" . | nindent 4 }}
  ports:
    - {name: client, port: 6379, targetPort: client}
    - {name: http, port: 7379, targetPort: http}
