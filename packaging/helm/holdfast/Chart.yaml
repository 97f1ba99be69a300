apiVersion: v2
name: holdfast
description: An MQTT broker that keeps what it acknowledges
# scripts/release/release.sh writes the version and the commit of the release.
version: 0.0.0
appVersion: "0.0.0"
annotations:
  org.opencontainers.image.revision: "unknown"
