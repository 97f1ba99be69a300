apiVersion: v2
name: holdfast
description: An MQTT broker that keeps what it acknowledges
# scripts/release.sh writes the version of the release.
version: 0.0.0
appVersion: "0.0.0"
