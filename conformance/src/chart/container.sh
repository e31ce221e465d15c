# container.sh ROOT HOSTNAME USER [SOURCE TARGET]... -- [NAME=VALUE]... COMMAND...
# Runs in new mount and UTS namespaces. The machine's /usr stands for the image.
set -eu
root=$1 user=$3
echo "$2" >/proc/sys/kernel/hostname
shift 3
mount -t tmpfs -o mode=755 root "$root"
cd "$root"
mkdir proc dev
for dir in usr bin lib lib64; do
    [ ! -e "/$dir" ] || { mkdir "$dir" && mount -o bind,ro "/$dir" "$dir"; }
done
mount -t proc proc proc
mount --rbind /dev dev
mount -t tmpfs -o mode=755 programs usr/local/bin
while [ "$1" != -- ]; do
    if [ -d "$1" ]; then mkdir -p ".$2"; else : >".$2"; fi
    mount --bind "$1" ".$2"
    shift 2
done
shift
mount -o remount,ro "$root"
exec chroot . setpriv --reuid "$user" --regid "$user" --clear-groups --pdeathsig KILL env -i PATH=/usr/local/bin "$@"
