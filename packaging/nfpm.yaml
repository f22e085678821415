# The .deb and the .rpm. scripts/package.sh sets the variables, and puts the files of "make install" into bin/package-root.
name: shardproxy
version: ${VERSION}
version_schema: none
arch: ${ARCH}
section: database
maintainer: The shardproxy maintainers
description: |-
  Sharding proxy for PostgreSQL
  shardproxy makes many PostgreSQL servers look like one. shardctl looks at
  the cluster and changes it.

# Only folders of shardproxy are trees: an .rpm owns the folders of a tree, and must not own those of other packages.
contents:
  - { src: bin/package-root/usr/bin/*, dst: /usr/bin/ }
  - { src: bin/package-root/usr/lib/systemd/system/*, dst: /usr/lib/systemd/system/ }
  - { src: bin/package-root/usr/share/shardproxy, dst: /usr/share/shardproxy, type: tree }
  - { src: bin/package-root/usr/share/doc/shardproxy, dst: /usr/share/doc/shardproxy, type: tree }
  - { src: bin/package-root/usr/share/bash-completion/completions/*, dst: /usr/share/bash-completion/completions/ }
  - { src: bin/package-root/usr/share/fish/vendor_completions.d/*, dst: /usr/share/fish/vendor_completions.d/ }
  - { src: bin/package-root/usr/share/zsh/site-functions/*, dst: /usr/share/zsh/site-functions/, packager: rpm }
  - { src: bin/package-root/usr/share/zsh/site-functions/*, dst: /usr/share/zsh/vendor-completions/, packager: deb }

scripts:
  postinstall: bin/package-root/usr/share/shardproxy/setup
  preremove: packaging/preremove.sh
  postremove: packaging/postremove.sh

# "shardctl shard add" lets the proxy run pg_dump and psql.
overrides:
  deb:
    depends: ["libc6 (>= ${GLIBC})", passwd, procps]
    recommends: [postgresql-client]
  rpm:
    depends: ["glibc >= ${GLIBC}", coreutils, /usr/bin/kill, /usr/sbin/useradd]
    recommends: [postgresql]
