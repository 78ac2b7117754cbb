{{- $name := include "synod.name" . }}
{{- $wait := printf "%ds" (int .Values.hooks.waitSeconds) }}

{{- /* Pods may bootstrap only while the ConfigMap NAME-bootstrap says so. Helm creates it before the
installation. Once the cluster is ready, a second hook of the same name replaces it and is then
deleted. This needs no API access from a pod, and restarts no pod. If an installation fails, the
upgrade that completes it ends the permission. */}}
{{- if .Values.bootstrap }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-bootstrap
  labels: {{- include "synod.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: pre-install
    helm.sh/hook-delete-policy: before-hook-creation
data:
  SYNOD_BOOTSTRAP: "yes"
{{- end }}
{{- $permitted := lookup "v1" "ConfigMap" .Release.Namespace (printf "%s-bootstrap" $name) }}
{{- if or .Release.IsInstall $permitted }}
---
{{ include "synod.job" (dict "root" . "name" "ready" "events" "post-install,post-upgrade" "retries" 0
     "seconds" (add .Values.hooks.waitSeconds 300) "steps" (list (list "ready" "health" "--ready" "--wait" $wait))) }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-bootstrap
  labels: {{- include "synod.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: post-install,post-upgrade
    helm.sh/hook-weight: "1"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
data:
  SYNOD_BOOTSTRAP: "no"
{{- end }}

{{- /* The Secret NAME-installed remembers that a cluster has existed, so that a repeated
installation without the volumes cannot form an empty one. Like the volumes, it outlives the release.
It holds no secret, but so it is deleted with the passwords when the operator gives the data up. */}}
{{- if and .Release.IsInstall (not (.Values.restore).to) (lookup "v1" "Secret" .Release.Namespace (printf "%s-installed" $name)) }}
{{- $volumes := 0 }}
{{- range until (int .Values.replicas) }}
{{- if lookup "v1" "PersistentVolumeClaim" $.Release.Namespace (printf "data-%s-%d" $name .) }}
{{- $volumes = add1 $volumes }}
{{- end }}
{{- end }}
{{- if not $volumes }}
{{- fail (printf "a cluster has existed under this name, but its volumes are missing; bring them back, or set restore.to; to start an empty cluster, run `kubectl delete secret %s-installed`" $name) }}
{{- end }}
{{- end }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}-installed
  labels: {{- include "synod.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: post-install,post-upgrade
    helm.sh/hook-weight: "1"
    helm.sh/hook-delete-policy: before-hook-creation
stringData:
  SYNOD_BOOTSTRAP: "no"

{{- /* Before an upgrade, drain the nodes whose pods it deletes. A preStop hook cannot do this,
because it cannot tell a scale-down from a restart. All drains start before the first wait, so that
few replicas move to another departing node. */}}
{{- $current := int (include "synod.currentReplicas" .) }}
{{- $departing := untilStep (int .Values.replicas) $current 1 }}
{{- $at := printf "%s:6379" (include "synod.firstPod" .) }}
{{- $steps := list }}
{{- range $departing }}
{{- $steps = append $steps (list (printf "drain-%d" .) "node" "drain" (printf "%s-%d" $name .) "--if-exists" "--at" $at) }}
{{- end }}
{{- range $departing }}
{{- $steps = append $steps (list (printf "wait-%d" .) "node" "drain" (printf "%s-%d" $name .) "--if-exists" "--wait" "--at" $at) }}
{{- end }}
{{- if and .Values.hooks.requireSafeToStop (ge (int .Values.seeds) 3) (not $permitted) }}
{{- $steps = append $steps (list "safe-to-stop" "health" "--safe-to-stop" "--wait" $wait) }}
{{- end }}
{{- if $steps }}
---
{{ include "synod.job" (dict "root" . "name" "upgrade" "events" "pre-upgrade" "retries" (ternary 0 3 (empty $departing))
     "seconds" (add .Values.hooks.waitSeconds .Values.hooks.drainTimeoutSeconds) "steps" $steps) }}
{{- end }}

{{- /* Remove those nodes only after the upgrade, because a removed node cannot serve its clients. */}}
{{- $steps = list }}
{{- range $departing }}
{{- $steps = append $steps (list (printf "remove-%d" .) "node" "remove" (printf "%s-%d" $name .) "--if-exists" "--wait" "--at" $at) }}
{{- end }}
{{- if $steps }}
---
{{ include "synod.job" (dict "root" . "name" "remove" "events" "post-upgrade" "retries" 3
     "seconds" (add .Values.hooks.waitSeconds 300) "steps" $steps) }}
{{- end }}
