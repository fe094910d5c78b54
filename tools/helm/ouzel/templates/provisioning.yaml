{{- if .Values.provisioning.enabled }}
{{- $name := include "ouzel.name" . }}
{{- $published := list }}
{{- if .Values.security.enabled }}
{{- $published = list "-ca" "-user-admin" }}
{{- range $key, $_ := include "ouzel.users" . | fromYaml }}
{{- $published = append $published (print "-user-" $key) }}
{{- end }}
{{- end }}
# The Job below fills these Secrets. Creating them here means that it needs no access to any others.
apiVersion: v1
kind: Secret
metadata:
  {{- include "ouzel.metadata" (list . "-state") | nindent 2 }}
  annotations:
    # It has the generated passwords, and describes what is on the volumes, so it stays with them.
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Delete=false
{{- range $published }}
---
apiVersion: v1
kind: Secret
metadata:
  {{- include "ouzel.metadata" (list $ .) | nindent 2 }}
{{- end }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "ouzel.metadata" (list . "-provision") | nindent 2 }}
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
  - { kind: ServiceAccount, name: {{ $name }}-provision, namespace: {{ quote .Release.Namespace }} }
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
      {{- include "ouzel.pod" (list . "") | nindent 6 }}
      serviceAccountName: {{ $name }}-provision
      restartPolicy: Never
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
