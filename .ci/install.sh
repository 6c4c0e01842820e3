# shellcheck shell=bash
# Functions that install the programs that the optional tests need. Both .ci/run and the nightly workflow source this
# file. Call the functions as root on Debian, from the root of the repository.

install_packages() {
  if command -v etcdctl && command -v prometheus && command -v chromium && command -v gcc &&
    command -v age && command -v zstd; then
    return
  fi
  export DEBIAN_FRONTEND=noninteractive
  apt-get update -qq &&
    apt-get install -y -qq --no-install-recommends etcd-client prometheus chromium gcc libc6-dev age zstd >/dev/null
}

# Building golangci-lint takes minutes, so use conda-forge's binary of the same version if possible.
install_linter() {
  local version
  version=$(sed -n 's/^GOLANGCI_LINT .*@v//p' Makefile)
  if command -v micromamba && micromamba create -y -q -p "$PWD/bin/lint" -c conda-forge "golangci-lint=$version"; then
    export GOLANGCI_LINT="$PWD/bin/lint/bin/golangci-lint"
  fi
}

# test/kubernetes needs Kubernetes and Helm, which Debian does not have, and a container runtime.
install_kubernetes() {
  if ! command -v micromamba; then
    echo "micromamba is missing, so test/kubernetes will be skipped"
    return
  fi
  micromamba create -y -q -p "$PWD/bin/kubernetes" -c conda-forge \
    kubernetes-{server,node,client}=1.34 kubernetes-helm=4 || return
  install_container_runtime "$PWD/bin/kubernetes" || return
  export PATH="$PWD/bin/kubernetes/usr/bin:$PWD/bin/kubernetes/usr/sbin:$PATH:$PWD/bin/kubernetes/bin"
  export KEELSON_REQUIRE_KUBERNETES=1
}

# The packages are only unpacked into the directory $1, because installing containerd would start its service.
install_container_runtime() (
  export DEBIAN_FRONTEND=noninteractive
  cd "$1" &&
    apt-get update -qq &&
    apt-get install -y -qq --no-install-recommends nftables iproute2 libseccomp2 >/dev/null &&
    apt-get download -qq containerd runc containernetworking-plugins &&
    printf '%s\n' ./*.deb | xargs -I PACKAGE dpkg -x PACKAGE . &&
    rm ./*.deb
)
