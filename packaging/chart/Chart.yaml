apiVersion: v2
name: tarrymq
description: An AMQP 0-9-1 broker whose queues retry by themselves
type: application
version: 0.28.0
appVersion: 0.28.0
kubeVersion: ">=1.25.0-0"
