{{- if .Values.external.enabled }}
{{- include "ouzel.check" . }}
{{- $external := .Values.external }}
{{- $indexes := until (int .Values.replicas) }}
# One file for each pod, in place of the image's. All pods have the same template, which cannot compute an address.
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "ouzel.metadata" (list . "-addresses") | nindent 2 }}
data:
  {{- range $indexes }}
  {{ . }}.toml: |
    kafka = ["0.0.0.0:9092", "external=0.0.0.0:9094"]
    native = "0.0.0.0:9192"
    admin = "0.0.0.0:9191"
    advertise = [
      "{{ include "ouzel.host" (list $ .) }}",
      "peer={{ include "ouzel.peerHost" (list $ .) }}",
      "external={{ include "ouzel.externalAddress" (list $ .) }}",
    ]
  {{- end }}
{{- range $index := $indexes }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "ouzel.metadata" (list $ (print "-external-" $index)) | nindent 2 }}
  {{- with $external.annotations }}
  annotations:
    {{- $host := include "ouzel.externalHost" (list $ $index) }}
    {{- range $key, $value := . }}
    {{ $key }}: {{ $value | replace "{index}" (toString $index) | replace "{host}" $host | quote }}
    {{- end }}
  {{- end }}
spec:
  type: {{ $external.type }}
  {{- if eq $external.type "LoadBalancer" }}
  {{- with $external.loadBalancerClass }}
  loadBalancerClass: {{ quote . }}
  {{- end }}
  {{- with $external.loadBalancerSourceRanges }}
  loadBalancerSourceRanges: {{ toJson . }}
  {{- end }}
  {{- end }}
  # A node may lead partitions before it is ready, and while it waits for its stop.
  publishNotReadyAddresses: true
  selector:
    {{- include "ouzel.nodeSelector" $ | nindent 4 }}
    apps.kubernetes.io/pod-index: {{ quote $index }}
  ports:
    - name: external
      port: {{ int $external.port }}
      targetPort: 9094
      {{- if eq $external.type "NodePort" }}
      nodePort: {{ add $external.firstNodePort $index }}
      {{- end }}
{{- end }}
{{- end }}
