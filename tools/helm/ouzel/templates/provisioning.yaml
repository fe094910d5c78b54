{{- if .Values.provisioning.enabled }}
{{- $name := include "ouzel.name" . }}
{{- $published := list }}
{{- if .Values.security.enabled }}
{{- $published = list "-ca" "-user-admin" }}
{{- range $key, $_ := include "ouzel.users" . | fromYaml }}
{{- $published = append $published (print "-user-" $key) }}
{{- end }}
{{- end }}
{{- /* An upgrade revokes the account of an earlier Job that may still be waiting for the cluster with outdated values. */}}
{{- $account := print "-provision-" (include "ouzel.declarations" . | sha256sum | trunc 8) }}
{{- if not (lookup "v1" "Secret" .Release.Namespace (print $name "-state")) }}
# This has the generated passwords and describes what is on the volumes, so it must last as long as they do.
apiVersion: v1
kind: Secret
metadata:
  {{- include "ouzel.metadata" (list . "-state") | nindent 2 }}
  annotations:
    {{- /* A list is only empty like this if Helm isn't connected to the cluster, as under Argo CD. */}}
    {{- if lookup "v1" "ServiceAccount" .Release.Namespace "" }}
    {{- include "ouzel.createOnce" . | nindent 4 }}
    {{- else }}
    argocd.argoproj.io/sync-options: Delete=false,Replace=false
    {{- end }}
{{- end }}
{{- range $published }}
---
# The Job fills this in. Creating it here means that the Job needs no access to any other Secrets.
apiVersion: v1
kind: Secret
metadata:
  {{- include "ouzel.metadata" (list $ .) | nindent 2 }}
{{- end }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "ouzel.metadata" (list . $account) | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- include "ouzel.metadata" (list . "-provision") | nindent 2 }}
rules:
  - apiGroups: [""]
    resources: [secrets]
    verbs: [get, patch]
    resourceNames:
      {{- range prepend $published "-state" }}
      - {{ $name }}{{ . }}
      {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  {{- include "ouzel.metadata" (list . "-provision") | nindent 2 }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}-provision }
subjects:
  - { kind: ServiceAccount, name: {{ $name }}{{ $account }}, namespace: {{ quote .Release.Namespace }} }
---
# Applies the declared settings, topics and users to the running cluster.
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "ouzel.metadata" (list . "-provision") | nindent 2 }}
  annotations:
    {{- include "ouzel.hook" (list "post-install,post-upgrade,post-rollback" 0) | nindent 4 }}
    helm.sh/hook-output-log-policy: hook-succeeded,hook-failed
spec:
  backoffLimit: 0
  template:
    metadata:
      {{- include "ouzel.hookLabels" . | nindent 6 }}
      annotations:
        ouzel/declarations: {{ include "ouzel.declarations" . | quote }}
    spec:
      {{- include "ouzel.hookPod" (list . "") | nindent 6 }}
      serviceAccountName: {{ $name }}{{ $account }}
      containers:
        - name: provision
          {{- include "ouzel.container" . | nindent 10 }}
          {{- include "ouzel.hookResources" . | nindent 10 }}
          command: [ouzel, kubernetes, provision, /etc/ouzel-declarations/values.json]
          {{- include "ouzel.tokenVariable" . | nindent 10 }}
          volumeMounts:
            {{- include "ouzel.declarationsMount" . | nindent 12 }}
            {{- include "ouzel.tokenMount" . | nindent 12 }}
      volumes:
        {{- include "ouzel.declarationsVolume" . | nindent 8 }}
        {{- include "ouzel.tokenVolume" . | nindent 8 }}
{{- end }}
