apiVersion: v2
name: fencepost
description: A lock server that speaks the Redis protocol, with a fencing token for every grant
version: 0.12.0
appVersion: 0.12.0
# Each pod reads its node's ID from a label that older versions don't set.
kubeVersion: '>=1.28.0-0'
