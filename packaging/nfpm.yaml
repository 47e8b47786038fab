# The .deb and .rpm packages. Sources are relative to the staging directory of hack/dist.
name: berth
arch: ${ARCH}
version: ${VERSION}
section: admin
maintainer: Berth maintainers
license: Apache-2.0
description: |-
  Cluster scheduler for processes, containers and virtual machines
  Contains the CLI, the server, the agent, the tools and the NVIDIA device provider.

contents:
  - {src: usr/bin/*, dst: /usr/bin/}
  - {src: usr/lib/systemd/system/*, dst: /usr/lib/systemd/system/}
  - {src: usr/lib/sysusers.d/*, dst: /usr/lib/sysusers.d/}
  - {src: usr/share/berth, dst: /usr/share/berth, type: tree}
  - {src: usr/share/doc/berth, dst: /usr/share/doc/berth, type: tree}
  - {src: usr/share/bash-completion/completions/*, dst: /usr/share/bash-completion/completions/}
  - {src: usr/share/fish/vendor_completions.d/*, dst: /usr/share/fish/vendor_completions.d/}
  - {src: usr/share/zsh/site-functions/*, dst: /usr/share/zsh/site-functions/, packager: rpm}
  - {src: usr/share/zsh/site-functions/*, dst: /usr/share/zsh/vendor-completions/, packager: deb}
  - {dst: /etc/berth.d, type: dir, file_info: {mode: 0755}}

scripts:
  preinstall: scripts/preinstall.sh
  postinstall: scripts/postinstall.sh
  preremove: scripts/preremove.sh
  postremove: scripts/postremove.sh

# The recommendations run containers, where the distribution has them. `berth host setup` installs the rest.
overrides:
  deb:
    depends: [passwd | systemd]
    recommends: [ca-certificates, containerd, containernetworking-plugins, iptables, debian-archive-keyring]
    suggests: [git]
  rpm:
    depends: [(shadow-utils or systemd)]
    recommends: [ca-certificates, containerd, containernetworking-plugins, iptables]
    suggests: [git]
