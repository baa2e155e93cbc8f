---
namespace: muster
name: cluster
version: 0.3.0
readme: README.md
authors:
  - The Muster authors
description: Installs, upgrades and operates Muster clusters
license: [Apache-2.0]
tags: [infrastructure, linux, gpu, cluster]
dependencies: {}
repository: https://github.com/muster-cluster/muster
documentation: https://github.com/muster-cluster/muster/blob/main/docs/src/operations/ansible.md
homepage: https://github.com/muster-cluster/muster
issues: https://github.com/muster-cluster/muster/issues
build_ignore:
  - tests
  - .ansible
  - .ansible-lint
  - .yamllint
  - CHANGELOG.md
  - "*.tar.gz"
