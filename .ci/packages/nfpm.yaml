# The packages for Debian and Red Hat. .ci/release puts their contents next to this file.
name: dht
version: ${VERSION}
arch: ${ARCH}
maintainer: ${MAINTAINER}
license: Apache-2.0
section: net
description: |
  key-value store spread over the machines you already have
  Placement rules that people can read say which machine keeps which keys.
  Requests are messages on a NATS bus; Redis clients work, too.
contents:
  - {src: "${DIR}/dht", dst: /usr/bin/dht, expand: true, file_info: {mode: 0755}}
  - {src: dht@.service, dst: /usr/lib/systemd/system/dht@.service}
  - {src: dht-backup.service, dst: /usr/lib/systemd/system/dht-backup.service, file_info: {mode: 0644}}
  - {src: dht-backup.timer, dst: /usr/lib/systemd/system/dht-backup.timer, file_info: {mode: 0644}}
  - {src: man, dst: /usr/share/man/man1, type: tree}
  - {src: completions/bash, dst: /usr/share/bash-completion/completions/dht}
  - {src: completions/fish, dst: /usr/share/fish/vendor_completions.d/dht.fish}
  - {src: completions/zsh, dst: /usr/share/zsh/vendor-completions/_dht, packager: deb}
  - {src: completions/zsh, dst: /usr/share/zsh/site-functions/_dht, packager: rpm}
  - {src: "${DIR}/LICENSE", dst: /usr/share/doc/dht/copyright, expand: true}
scripts:
  postinstall: installed
  preremove: removing
overrides:
  deb: {depends: [passwd]}
  rpm: {depends: [shadow-utils]}
rpm: {buildhost: localhost}
