# The address with which clients begin.
apiVersion: v1
kind: Service
metadata:
  {{- include "ouzel.metadata" (list . "") | nindent 2 }}
spec:
  selector:
    {{- include "ouzel.nodeSelector" . | nindent 4 }}
  ports:
    - { name: kafka, port: 9092 }
    - { name: admin, port: 9191 }
    - { name: native, port: 9192 }
---
# Gives each pod a name that outlives its address. Nodes must find each other before they are ready.
apiVersion: v1
kind: Service
metadata:
  {{- include "ouzel.metadata" (list . "-nodes") | nindent 2 }}
    app.kubernetes.io/component: nodes
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- include "ouzel.nodeSelector" . | nindent 4 }}
  ports:
    - { name: admin, port: 9191 }
    - { name: peer, port: 9492 }
