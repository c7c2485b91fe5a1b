apiVersion: v2
name: tailwater
description: Live tail for logs that speaks Loki's API and loses no line silently
type: application
# Both are the version of the program, which a test checks.
version: 0.5.0
appVersion: 0.5.0
kubeVersion: ">=1.30.0-0"
keywords: [logs, loki, logql]
