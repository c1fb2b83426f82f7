# The least permissions for an election, or for locks with fixed names. List those names in resourceNames, and bind
# the Role as kubernetes-role.yaml describes.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: holdfast-election
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [feed-poller]
    verbs: [get, watch, patch]
  # Kubernetes cannot limit creation by name. Omit this rule if you create the Leases yourself.
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [create]
