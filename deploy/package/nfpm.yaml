# The packages for Debian and Red Hat. `make release` sets the variables, and SHARED is the folder
# with what it generates.
name: attune
arch: ${ARCH}
version: ${VERSION}
version_schema: none
section: database
priority: optional
maintainer: ${MAINTAINER}
homepage: https://github.com/attunekv/attune
license: none chosen yet, all rights reserved
description: |
  replicated memcache server and proxy with tunable consistency
  Any memcache client can use it. Several controllers behave like one
  memcached that survives the loss of any of them; consistency is chosen
  from linearizable to eventual. Values are kept in memory, in files, or in
  memcached servers.
rpm:
  summary: Replicated memcache server and proxy with tunable consistency
  buildhost: localhost
contents:
  - {src: "${PROGRAM}", dst: /usr/bin/attune, expand: true, file_info: {mode: 0755}}
  - {src: "${SHARED}/config.ini", dst: /etc/attune/config.ini, expand: true, type: config|noreplace}
  - {src: "${SHARED}/proxy.ini", dst: /etc/attune/proxy.ini, expand: true, type: config|noreplace}
  - {src: "${SHARED}/systemd/*", dst: /usr/lib/systemd/system/, expand: true, packager: rpm}
  - {src: "${SHARED}/systemd/*", dst: /lib/systemd/system/, expand: true, packager: deb}
  - {src: deploy/package/logrotate, dst: /etc/logrotate.d/attune, type: config|noreplace, file_info: {mode: 0644}}
  - {src: deploy/package/needrestart.conf, dst: /etc/needrestart/conf.d/attune.conf, type: config|noreplace, packager: deb, file_info: {mode: 0644}}
  - {src: "${SHARED}/package/man/*", dst: /usr/share/man/man1/, expand: true}
  - {src: "${SHARED}/completions/attune.bash", dst: /usr/share/bash-completion/completions/attune, expand: true}
  - {src: "${SHARED}/completions/_attune", dst: /usr/share/zsh/vendor-completions/_attune, expand: true, packager: deb}
  - {src: "${SHARED}/completions/_attune", dst: /usr/share/zsh/site-functions/_attune, expand: true, packager: rpm}
  - {src: "${SHARED}/completions/attune.fish", dst: /usr/share/fish/vendor_completions.d/attune.fish, expand: true}
  - {src: "${SHARED}/README.md", dst: /usr/share/doc/attune/README.md, expand: true}
  - {src: "${SHARED}/CHANGELOG.md", dst: /usr/share/doc/attune/CHANGELOG.md, expand: true}
  - {src: "${SHARED}/docs/*.md", dst: /usr/share/doc/attune/docs/, expand: true}
  - {src: "${SHARED}/docs/guide/*.md", dst: /usr/share/doc/attune/docs/guide/, expand: true}
  - {src: "${SHARED}/docs/topics/*.md", dst: /usr/share/doc/attune/docs/topics/, expand: true}
  - {src: "${SHARED}/docs/reference/*.md", dst: /usr/share/doc/attune/docs/reference/, expand: true}
  - {src: "${SHARED}/docs/design/*.md", dst: /usr/share/doc/attune/docs/design/, expand: true}
  - {src: "${SHARED}/COPYRIGHT", dst: /usr/share/doc/attune/copyright, expand: true}
  - {src: "${SHARED}/package/changelog.gz", dst: /usr/share/doc/attune/changelog.gz, expand: true, packager: deb}
  - {src: deploy/package/lintian-overrides, dst: /usr/share/lintian/overrides/attune, packager: deb, file_info: {mode: 0644}}
scripts:
  postinstall: deploy/package/postinstall.sh
  preremove: deploy/package/preremove.sh
  postremove: deploy/package/postremove.sh
overrides:
  deb:
    depends: [passwd]
  rpm:
    depends: [/usr/sbin/useradd]
