{{- $name := include "synod.name" . }}
{{- $identity := (.Values.backup).webIdentity }}
{{- $scheme := ternary "HTTP" "HTTPS" (empty .Values.tls.existingSecret) }}
{{- if lt (int .Values.replicas) (int .Values.seeds) }}
{{- fail "replicas must be at least seeds; for a new single node, set both to 1" }}
{{- end }}
{{- if and (.Values.restore).to (gt (int .Values.replicas) (int .Values.seeds)) }}
{{- fail "only the seeds are restored; clear restore.to before you set replicas higher than seeds" }}
{{- end }}
{{- $old := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- $seeds := dig "metadata" "annotations" "synod/seeds" .Values.seeds $old }}
{{- if ne (int $seeds) (int .Values.seeds) }}
{{- fail (printf "seeds cannot be changed after the installation; set it to %v" $seeds) }}
{{- end -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{- include "synod.labels" . | nindent 4 }}
  annotations:
    synod/seeds: {{ .Values.seeds | quote }}
    # For scale-guard.yaml.
    synod/scaling: {{ include "synod.currentReplicas" . }} to {{ int .Values.replicas }}
    synod/revision: {{ .Release.Revision | quote }}
spec:
  serviceName: {{ $name }}-headless
  replicas: {{ .Values.replicas }}
  # No pod becomes ready without a majority, so the pods must start together. Updates still replace
  # one pod at a time. The template does not depend on `replicas`, so scaling restarts no pod.
  podManagementPolicy: Parallel
  minReadySeconds: {{ .Values.minReadySeconds }}
  selector:
    matchLabels: {{- include "synod.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- merge (include "synod.selector" . | fromYaml) .Values.podLabels | toYaml | nindent 8 }}
      annotations: {{- merge (dict "checksum/options" (include "synod.options" . | sha256sum)) .Values.podAnnotations | toYaml | nindent 8 }}
    spec:
      {{- include "synod.pod" . | nindent 6 }}
      {{- if or ($identity).roleArn (.Values.oidc).issuer }}
      serviceAccountName: {{ ($identity).serviceAccount | default $name | quote }}
      {{- end }}
      terminationGracePeriodSeconds: 60
      topologySpreadConstraints:
        {{- range $key, $action := dict "kubernetes.io/hostname" .Values.spread.hosts "topology.kubernetes.io/zone" .Values.spread.zones }}
        - topologyKey: {{ $key }}
          maxSkew: 1
          whenUnsatisfiable: {{ $action }}
          labelSelector:
            matchLabels: {{- include "synod.selector" $ | nindent 14 }}
        {{- end }}
      {{- if (.Values.restore).to }}
      initContainers:
        - name: restore
          {{- include "synod.container" . | nindent 10 }}
          args:
            - restore
            - --if-empty
            - --dir=/data/synod
            - {{ (.Values.restore).from | default (.Values.backup).target | required "restore.to needs restore.from or backup.target" | printf "--from=%s" | quote }}
            - {{ (.Values.restore).clusterId | required "restore.to needs restore.clusterId" | printf "--cluster-id=%s" | quote }}
            - {{ (.Values.restore).to | printf "--to=%s" | quote }}
            {{- $pods := list }}
            {{- range until (int .Values.seeds) }}
            {{- $pods = append $pods (printf "%s-%d" $name .) }}
            {{- end }}
            - --nodes={{ join "," $pods }}
            - --node=$(POD_NAME)
            {{- with (.Values.restore).zones }}
            - {{ join "," . | printf "--zones=%s" | quote }}
            {{- end }}
            {{- range $option := list "replicas" "groups" }}
            {{- with get ($.Values.config | default dict) $option | int64 }}
            - --{{ $option }}={{ . }}
            {{- end }}
            {{- end }}
            {{- with (.Values.restore).trustUnsignedUntil }}
            - {{ printf "--trust-unsigned-until=%s" . | quote }}
            {{- end }}
            {{- if (.Values.encryption).existingSecret }}
            - --encryption-key-file=/etc/synod/encryption/master.key
            {{- end }}
          {{- with (.Values.backup).existingSecret }}
          envFrom:
            - secretRef: {name: {{ . | quote }}}
          {{- end }}
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            {{- if ($identity).roleArn }}
            {{- include "synod.webIdentityEnv" . | nindent 12 }}
            {{- end }}
          resources: {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts: {{- include "synod.dataMounts" . | nindent 12 }}
      {{- end }}
      containers:
        - name: synod
          {{- include "synod.container" . | nindent 10 }}
          args: [server]
          envFrom:
            - configMapRef: {name: {{ $name }}}
            # Overrides SYNOD_BOOTSTRAP, and exists only during the installation (hooks.yaml).
            - configMapRef: {name: {{ $name }}-bootstrap, optional: true}
            {{- if not (.Values.restore).to }}
            # Overrides it again once a cluster has existed under this name.
            - secretRef: {name: {{ $name }}-installed, optional: true}
            {{- end }}
            {{- with (.Values.backup).existingSecret }}
            - secretRef: {name: {{ . | quote }}}
            {{- end }}
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - name: SYNOD_ANNOUNCE
              value: $(POD_NAME).{{ include "synod.domain" . }}:6379
            # Kubernetes 1.35 and later copy this label from the machine to the pod.
            - name: SYNOD_ZONE
              valueFrom:
                fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}
            - name: SYNOD_REQUIREPASS
              valueFrom:
                secretKeyRef: {name: {{ include "synod.authSecret" . }}, key: password}
            {{- include "synod.adminEnv" . | nindent 12 }}
            - name: METRICS_PASSWORD
              valueFrom:
                secretKeyRef: {name: {{ include "synod.authSecret" . }}, key: metrics-password}
            - name: SYNOD_ACL_USERS
              value: {{ include "synod.users" . | quote }}
            {{- if .Values.tls.existingSecret }}
            - name: SYNOD_CACERT
              value: /etc/synod/tls/ca.crt
            {{- end }}
            {{- if ($identity).roleArn }}
            {{- include "synod.webIdentityEnv" . | nindent 12 }}
            {{- end }}
          ports:
            - {name: client, containerPort: 6379}
            - {name: peer, containerPort: 16379}
            - {name: http, containerPort: 7379}
          # A pod is not ready before this probe has passed, which paces updates and evictions.
          startupProbe:
            httpGet: {path: /caught-up, port: http, scheme: {{ $scheme }}}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: {{ div .Values.startupTimeoutSeconds 2 }}
          # /safe-to-stop would take all pods out of the Service when one is down.
          readinessProbe:
            httpGet: {path: /readyz, port: http, scheme: {{ $scheme }}}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 3
          livenessProbe:
            httpGet: {path: /healthz, port: http, scheme: {{ $scheme }}}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          resources: {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            {{- include "synod.dataMounts" . | nindent 12 }}
            - {name: auth, mountPath: /etc/synod/auth, readOnly: true}
            {{- if .Values.tls.existingSecret }}
            - {name: tls, mountPath: /etc/synod/tls, readOnly: true}
            {{- end }}
            {{- if (.Values.oidc).issuer }}
            - {name: kubernetes, mountPath: /etc/synod/kubernetes, readOnly: true}
            {{- end }}
      volumes:
        - name: auth
          secret:
            secretName: {{ include "synod.authSecret" . }}
            defaultMode: 288  # 0440
            items: [{key: peer-secret, path: peer-secret}]
        {{- with .Values.tls.existingSecret }}
        - name: tls
          secret:
            secretName: {{ . }}
            defaultMode: 288  # 0440
        {{- end }}
        {{- with (.Values.encryption).existingSecret }}
        - name: encryption
          secret:
            secretName: {{ . | quote }}
            defaultMode: 288  # 0440
        {{- end }}
        {{- if ($identity).roleArn }}
        - name: web-identity
          projected:
            sources:
              - serviceAccountToken:
                  path: token
                  audience: {{ $identity.audience | default "sts.amazonaws.com" | quote }}
                  expirationSeconds: 3600
        {{- end }}
        {{- if (.Values.oidc).issuer }}
        - name: kubernetes
          projected:
            sources:
              - serviceAccountToken: {path: token, expirationSeconds: 3600}
              - configMap:
                  name: kube-root-ca.crt
                  items: [{key: ca.crt, path: ca.crt}]
        {{- end }}
        {{- with (.Values.backup).existingClaim }}
        - name: backup
          persistentVolumeClaim: {claimName: {{ . | quote }}}
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ . | quote }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.persistence.size }}
