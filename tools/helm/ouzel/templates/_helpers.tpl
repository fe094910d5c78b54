{{/* The name of the StatefulSet and of the Service. The other names add up to 14 characters. */}}
{{- define "ouzel.name" -}}
{{- ternary .Release.Name (print .Release.Name "-ouzel") (contains "ouzel" .Release.Name) -}}
{{- end }}

{{/* The labels of all pods of the release: the nodes and the hooks. */}}
{{- define "ouzel.releaseSelector" -}}
app.kubernetes.io/name: ouzel
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "ouzel.nodeSelector" -}}
{{ include "ouzel.releaseSelector" . }}
app.kubernetes.io/component: node
{{- end }}

{{/* The metadata of an object. Takes the root context and the end of the name. */}}
{{- define "ouzel.metadata" -}}
{{- $root := first . -}}
name: {{ include "ouzel.name" $root }}{{ last . }}
namespace: {{ $root.Release.Namespace | quote }}
labels:
  {{- include "ouzel.releaseSelector" $root | nindent 2 }}
  app.kubernetes.io/managed-by: {{ $root.Release.Service }}
  helm.sh/chart: {{ print $root.Chart.Name "-" $root.Chart.Version | replace "+" "_" }}
{{- end }}

{{/* The host of the bootstrap Service. */}}
{{- define "ouzel.service" -}}
{{ include "ouzel.name" . }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* The host at which clients inside Kubernetes reach a pod: its own Service. Takes the root context and the index. */}}
{{- define "ouzel.host" -}}
{{- $root := first . -}}
{{ include "ouzel.name" $root }}-{{ last . }}.{{ $root.Release.Namespace }}.svc.{{ $root.Values.clusterDomain }}
{{- end }}

{{/* The host at which the other nodes reach it, which resolves to the pod's own address. */}}
{{- define "ouzel.peerHost" -}}
{{- $root := first . -}}
{{- $name := include "ouzel.name" $root -}}
{{ $name }}-{{ last . }}.{{ $name }}-nodes.{{ $root.Release.Namespace }}.svc.{{ $root.Values.clusterDomain }}
{{- end }}

{{/* The host of a pod for clients outside. Takes the root context and the index. */}}
{{- define "ouzel.externalHost" -}}
{{- $external := (first .).Values.external -}}
{{- if $external.hosts -}}
{{ index $external.hosts (last .) }}
{{- else -}}
{{ replace "{index}" (toString (last .)) $external.host }}
{{- end -}}
{{- end }}

{{/* The same with its port. */}}
{{- define "ouzel.externalAddress" -}}
{{- $external := (first .).Values.external -}}
{{- $port := ternary (add $external.firstNodePort (last .)) (int $external.port) (eq $external.type "NodePort") -}}
{{- $host := include "ouzel.externalHost" . -}}
{{ contains ":" $host | ternary (print "[" $host "]") $host }}:{{ $port }}
{{- end }}

{{/* The annotations of a Secret that Helm creates once, and then leaves alone even in a rollback or an uninstall. */}}
{{- define "ouzel.createOnce" -}}
helm.sh/hook: pre-install,pre-upgrade
helm.sh/hook-weight: "-1"
# The default policy would delete a Secret of this name first.
helm.sh/hook-delete-policy: hook-failed
{{- end }}

{{- define "ouzel.tokenSecret" -}}
{{- .Values.security.existingSecret | default (print (include "ouzel.name" .) "-token") -}}
{{- end }}

{{/* The fields that all pods share. Takes the root context and the name of a seccomp profile. */}}
{{- define "ouzel.pod" -}}
{{- $values := (first .).Values -}}
# Kubernetes would set OUZEL_PORT and more, which ouzel refuses as unknown settings.
enableServiceLinks: false
securityContext:
  {{- $profile := dict "type" "RuntimeDefault" }}
  {{- with last . }}{{ $profile = dict "type" "Localhost" "localhostProfile" . }}{{ end }}
  {{- merge (dict "seccompProfile" $profile) $values.podSecurityContext | toYaml | nindent 2 }}
imagePullSecrets: {{ toJson $values.image.pullSecrets }}
nodeSelector: {{ toJson $values.nodeSelector }}
tolerations: {{ toJson $values.tolerations }}
{{- end }}

{{/* The fields that all containers share. */}}
{{- define "ouzel.container" -}}
image: {{ print .Values.image.repository ":" (.Values.image.tag | default .Chart.AppVersion) | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: { drop: [ALL] }
{{- end }}

{{/* The annotations of a hook. Takes its events and its weight. A Job that has failed stays, along with its log. */}}
{{- define "ouzel.hook" -}}
helm.sh/hook: {{ first . }}
helm.sh/hook-weight: {{ last . | quote }}
helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
{{- end }}

{{/* The start of a Job's pod spec. Takes the same arguments as `ouzel.pod`. */}}
{{- define "ouzel.hookPod" -}}
{{ include "ouzel.pod" . }}
restartPolicy: Never
terminationGracePeriodSeconds: 1
{{- end }}

{{- define "ouzel.hookLabels" -}}
{{- $labels := set (include "ouzel.releaseSelector" . | fromYaml) "app.kubernetes.io/component" "hook" -}}
labels:
  {{- merge $labels .Values.podLabels | toYaml | nindent 2 }}
{{- end }}

{{- define "ouzel.hookResources" -}}
resources:
  requests: { cpu: 50m, memory: 64Mi }
  limits: { memory: 128Mi }
{{- end }}

{{/* The next three give a pod the cluster token, and are empty if security is off. */}}
{{- define "ouzel.tokenVariable" -}}
{{- if .Values.security.enabled -}}
env:
  - { name: OUZEL_TOKEN_FILE, value: /etc/ouzel-token/token }
{{- end }}
{{- end }}

{{/* This has no subPath, so that a rotated token reaches the running pods. */}}
{{- define "ouzel.tokenMount" -}}
{{- if .Values.security.enabled -}}
- { name: token, mountPath: /etc/ouzel-token, readOnly: true }
{{- end }}
{{- end }}

{{- define "ouzel.tokenVolume" -}}
{{- if .Values.security.enabled -}}
- name: token
  secret:
    secretName: {{ include "ouzel.tokenSecret" . | quote }}
    items: [{ key: token, path: token, mode: 288 }] # 0440
{{- end }}
{{- end }}
