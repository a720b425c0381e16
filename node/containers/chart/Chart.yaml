apiVersion: v2
name: quoit
description: A leaderless, replicated key-value store
type: application
version: 0.4.0
appVersion: "0.4.0"
# The image has no shell, so the pause before a stop needs the action `sleep`.
kubeVersion: ">=1.30.0-0"
keywords: [database, key-value, dynamo]
