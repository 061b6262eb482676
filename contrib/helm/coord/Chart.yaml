apiVersion: v2
name: coord
description: A static ensemble of coord, a ZooKeeper-compatible coordination service
type: application
version: 0.2.0
kubeVersion: ">=1.28.0-0"
keywords: [zookeeper, coordination]
