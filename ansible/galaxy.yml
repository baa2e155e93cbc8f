---
namespace: muster
name: cluster
version: 0.7.0
readme: README.md
authors:
  - The Muster authors
description: Installs, upgrades and operates Muster clusters
license: [Apache-2.0]
tags: [infrastructure, linux, gpu, cluster]
dependencies: {}
# ansible-lint requires this key. The collection is installed from a clone.
repository: ""
build_ignore:
  - tests
  - .ansible
  - .ansible-lint
  - .yamllint
  - CHANGELOG.md
  - "*.tar.gz"
