#!/usr/bin/env bash
# Checks for the programs that a build needs. With the argument `clients` it also checks for those
# that the client libraries of other languages need, with `browser` for those of the console's tests.
# With `layout VERSION` it tries to install that version of BOLT, for scripts/layout.sh.
# As root it installs missing packages with apt; otherwise it prints what to install.
set -euo pipefail

missing=()
command -v cargo >/dev/null || { echo "Rust is missing: install it with rustup or from your distribution, then run this again." >&2; exit 1; }
command -v c++ >/dev/null || command -v g++ >/dev/null || missing+=(g++)
command -v make >/dev/null || missing+=(make)
command -v go >/dev/null || missing+=(golang-go)
# The tests check certificates with these programs.
command -v curl >/dev/null || missing+=(curl)
command -v openssl >/dev/null || missing+=(openssl)

if [ "${1:-}" = clients ]; then
  command -v java >/dev/null || missing+=(default-jdk-headless)
  command -v mvn >/dev/null || missing+=(maven)
  command -v npm >/dev/null || missing+=(npm)
  command -v protoc >/dev/null || missing+=(protobuf-compiler)
  python3 -c 'import ensurepip, venv' 2>/dev/null || missing+=(python3-venv)
fi
if [ "${1:-}" = browser ]; then
  command -v npm >/dev/null || missing+=(npm)
  command -v chromium >/dev/null || missing+=(chromium)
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

# Without valgrind no instructions are counted. Without clang the first build takes two minutes
# longer.
optional=()
command -v valgrind >/dev/null || optional+=(valgrind)
command -v clang++ >/dev/null || optional+=(clang)
[ "${1:-}" != layout ] || optional+=("bolt-$2" "libbolt-$2-dev")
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
