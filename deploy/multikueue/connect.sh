#!/bin/sh
# Gives a MultiKueue manager the account that worker.yaml has created on a worker, in a Secret named after the worker.
#
#   connect.sh MANAGER WORKER [SERVER]
#
# MANAGER and WORKER are contexts of kubectl. SERVER is the URL at which the manager's pods reach the worker's API
# server, if that differs from the one in your kubeconfig.
set -eu
manager=${1:?usage: connect.sh MANAGER WORKER [SERVER]}
worker=${2:?usage: connect.sh MANAGER WORKER [SERVER]}
server=${3:-$(kubectl --context "$worker" config view --minify -o 'jsonpath={.clusters[0].cluster.server}')}

kubectl --context "$worker" -n kueue-system wait secret/multikueue '--for=jsonpath={.data.token}' >/dev/null
ca=$(kubectl --context "$worker" -n kueue-system get secret multikueue -o 'jsonpath={.data.ca\.crt}')
token=$(kubectl --context "$worker" -n kueue-system get secret multikueue -o 'go-template={{base64decode .data.token}}')

# The token is passed as input, because other users can read a command line.
kubectl --context "$manager" apply --server-side -f - <<END
apiVersion: v1
kind: Secret
metadata: {name: "$worker", namespace: kueue-system}
stringData:
  kubeconfig: |
    apiVersion: v1
    kind: Config
    current-context: worker
    contexts: [{name: worker, context: {cluster: worker, user: multikueue}}]
    clusters: [{name: worker, cluster: {server: "$server", certificate-authority-data: "$ca"}}]
    users: [{name: multikueue, user: {token: "$token"}}]
END
