#!/usr/bin/env bash
# Checks for the programs that a build needs. An argument adds those of another task: `go` (etcd's
# programs), `test`, `lint`, `clients` (libraries of other languages) or `browser`.
# As root it installs missing packages with apt; otherwise it prints what to install.
set -euo pipefail

missing=()
command -v cargo >/dev/null || { echo "Rust is missing: install it with rustup or from your distribution, then run this again." >&2; exit 1; }
command -v c++ >/dev/null || command -v g++ >/dev/null || missing+=(g++)
command -v make >/dev/null || missing+=(make)

if [[ ${1:-} == @(go|test|lint|clients) ]]; then
  # From 1.21 on, Go downloads the version that a module asks for. Debian 12 has 1.19.
  if ! [[ $(go version 2>/dev/null) =~ go1\.([0-9]+) ]] || ((BASH_REMATCH[1] < 21)); then
    echo "Building etcd's programs needs Go 1.21 or later: install it from https://go.dev/dl, then run this again." >&2
    exit 1
  fi
fi
if [ "${1:-}" = test ]; then
  for program in curl openssl python3 gzip; do
    command -v $program >/dev/null || missing+=("$program")
  done
  command -v strip >/dev/null || missing+=(binutils)
fi
if [ "${1:-}" = lint ]; then
  command -v shellcheck >/dev/null || missing+=(shellcheck)
  command -v npm >/dev/null || missing+=(npm)
  python3 -c 'import ensurepip, venv' 2>/dev/null || missing+=(python3-venv)
fi
if [ "${1:-}" = clients ]; then
  command -v java >/dev/null || missing+=(default-jdk-headless)
  compgen -G '/usr/lib/postgresql/*/bin/initdb' >/dev/null || missing+=(postgresql)
  command -v mvn >/dev/null || missing+=(maven)
  command -v npm >/dev/null || missing+=(npm)
  command -v protoc >/dev/null || missing+=(protobuf-compiler)
  python3 -c 'import ensurepip, venv' 2>/dev/null || missing+=(python3-venv)
fi
if [ "${1:-}" = browser ]; then
  command -v npm >/dev/null || missing+=(npm)
  command -v chromium >/dev/null || missing+=(chromium)
  PATH=$PATH:/usr/sbin command -v nginx >/dev/null || missing+=(nginx)
fi

# bindgen loads libclang at build time, and needs clang's headers as well.
libclang_found() {
  [ -n "${LIBCLANG_PATH:-}" ] && return 0
  compgen -G '/usr/lib/llvm-*/lib/libclang.so*' >/dev/null && return 0
  compgen -G '/usr/lib/*/libclang.so*' >/dev/null && return 0
  compgen -G '/usr/lib/*/libclang-[0-9]*.so*' >/dev/null && return 0
  compgen -G '/usr/lib64/libclang.so*' >/dev/null && return 0
  return 1
}
libclang_found || missing+=(libclang-dev)

may_install() {
  command -v apt-get >/dev/null && [ "$(id -u)" = 0 ]
}

# Update the package lists only once.
install() {
  [ -n "${updated:-}" ] || apt-get update -qq
  updated=yes
  DEBIAN_FRONTEND=noninteractive apt-get install -y -qq "$@" >/dev/null
}

optional=()
# Without clang the first build takes two minutes longer.
command -v clang++ >/dev/null || optional+=(clang)
# Without these, some tests are skipped.
if [ "${1:-}" = test ]; then
  command -v valgrind >/dev/null || optional+=(valgrind)
  command -v mkfs.ext4 >/dev/null || optional+=(e2fsprogs)
  command -v mkfs.btrfs >/dev/null || optional+=(btrfs-progs)
fi
if [ ${#optional[@]} -gt 0 ] && may_install; then
  install --no-install-recommends "${optional[@]}" 2>/dev/null ||
    echo "continuing without ${optional[*]}: the installation failed"
fi

[ ${#missing[@]} -eq 0 ] && exit 0
if may_install; then
  echo "installing: ${missing[*]}"
  install "${missing[@]}"
  exit 0
fi
echo "These packages are missing: ${missing[*]}. Install them (Debian and Ubuntu: sudo apt-get install ${missing[*]}), then run this again." >&2
exit 1
