# `helm template` refuses to draw a password.
auth:
  rbac:
    rootPassword: chart-Passw0rd
