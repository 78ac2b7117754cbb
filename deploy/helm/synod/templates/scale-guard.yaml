{{- if and .Values.scaleGuard (.Capabilities.APIVersions.Has "admissionregistration.k8s.io/v1/ValidatingAdmissionPolicy") }}
{{- $name := include "synod.name" . }}
{{- $policy := printf "%s.%s.scale-guard" $name .Release.Namespace -}}
# Rejects a lower number of pods, unless it comes from an upgrade whose hook has drained the
# departing nodes. A pod cannot protect the majority itself, because it cannot refuse its deletion.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $policy }}
  labels: {{- include "synod.labels" . | nindent 4 }}
spec:
  matchConstraints:
    namespaceSelector:
      matchLabels: {kubernetes.io/metadata.name: {{ .Release.Namespace | quote }}}
    resourceRules:
      - apiGroups: [apps]
        apiVersions: [v1]
        operations: [UPDATE]
        resources: [statefulsets, statefulsets/scale]
        resourceNames: [{{ $name | quote }}]
  variables:
    # The scale subresource omits a 0, and has no annotations.
    - {name: before, expression: "oldObject.spec.?replicas.orValue(0)"}
    - {name: after, expression: "object.spec.?replicas.orValue(0)"}
    - {name: oldNotes, expression: "oldObject.metadata.?annotations.orValue({})"}
    - {name: newNotes, expression: "object.metadata.?annotations.orValue({})"}
  validations:
    # An edit keeps the annotations of the last upgrade, and a rollback restores older ones.
    - expression: >-
        variables.after >= variables.before ||
        (variables.newNotes[?'synod/scaling'].orValue('') == string(variables.before) + ' to ' + string(variables.after) &&
         variables.newNotes != variables.oldNotes &&
         int(variables.newNotes[?'synod/revision'].orValue('0')) >= int(variables.oldNotes[?'synod/revision'].orValue('0')))
      message: >-
        synod can lose its majority if pods are deleted before their nodes are drained; scale down
        with `helm upgrade {{ .Release.Name }} CHART --reuse-values --set replicas=N`
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ $policy }}
  labels: {{- include "synod.labels" . | nindent 4 }}
spec:
  policyName: {{ $policy }}
  validationActions: [Deny]
{{- end }}
