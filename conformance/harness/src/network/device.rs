//! A host of the test network: a network namespace with a TUN device.

#![expect(unsafe_code, reason = "test code calls libc directly")]

use std::ffi::c_int;
use std::fs::File;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Ipv6Addr};
use std::os::fd::{AsRawFd, FromRawFd, RawFd};

/// `_IOW('T', 202, int)`.
const TUNSETIFF: libc::c_ulong = 0x4004_54ca;
const NAME: &str = "switch0";
/// The maximum packet size. It is large to save CPU time, but small enough that packet loss still
/// affects TCP.
const MTU: c_int = 9000;
/// Buffer size for a packet.
pub const PACKET_MAX: usize = 9216;

/// The IP version that hosts use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// IPv4.
    Ipv4,
    /// IPv6 only: even the loopback device has no IPv4 address.
    Ipv6,
}

/// The IPv4 address of a host.
pub fn ipv4(number: u8) -> Ipv4Addr {
    Ipv4Addr::new(10, 77, 0, number)
}

/// The IPv6 address of a host.
pub fn ipv6(number: u8) -> Ipv6Addr {
    Ipv6Addr::new(0xfd77, 0, 0, 0, 0, 0, 0, u16::from(number))
}

/// The number of the host that a packet is addressed to, which is the last byte of the address.
/// `None` if the address is not in the test network.
pub fn receiver(packet: &[u8]) -> Option<u8> {
    let address = match packet.first()? >> 4 {
        4 => packet.get(16..20)?,
        6 => packet.get(24..40)?,
        _ => return None,
    };
    // The system also sends packets to other addresses, for example multicast.
    let ours = address.starts_with(&[10, 77]) || address.starts_with(&[0xfd, 0x77]);
    address.last().copied().filter(|_| ours)
}

/// Whether a packet opens a TCP connection: it has the flag SYN, but not ACK.
pub fn is_dial(packet: &[u8]) -> bool {
    let (protocol, header) = match packet.first() {
        Some(first) if first >> 4 == 4 => (packet.get(9), usize::from(first & 0xf) * 4),
        _ => (packet.get(6), 40),
    };
    protocol == Some(&6)
        && packet
            .get(header + 13)
            .is_some_and(|flags| flags & 0x12 == 0x02)
}

/// Moves the calling thread into a network namespace.
pub fn enter(namespace: RawFd) -> Result<(), String> {
    // SAFETY: the call only changes the network namespace of this thread.
    match unsafe { libc::setns(namespace, libc::CLONE_NEWNET) } {
        0 => Ok(()),
        _ => Err(last("cannot enter a network namespace")),
    }
}

/// A host's TUN device, as seen by the switch (the thread that forwards packets between hosts).
pub struct Device {
    /// The number of the host.
    pub number: u8,
    file: File,
}

impl Device {
    /// Moves the calling thread into a new network namespace and creates the device there.
    pub fn create(protocol: Protocol, number: u8) -> Result<Self, String> {
        unshare_network()?;
        let file = File::options().read(true).write(true).open("/dev/net/tun");
        let file = file.map_err(|error| format!("/dev/net/tun: {error}"))?;
        let mut request = request(NAME);
        let flags = libc::IFF_TUN | libc::IFF_NO_PI;
        request.ifr_ifru.ifru_flags = libc::c_short::try_from(flags).expect("flags are 16 bits");
        control(file.as_raw_fd(), TUNSETIFF, &mut request, "a TUN device")?;
        // SAFETY: the descriptor is open and owned by `file`.
        unsafe { libc::fcntl(file.as_raw_fd(), libc::F_SETFL, libc::O_NONBLOCK) };
        configure(protocol, number)?;
        Ok(Self { number, file })
    }

    /// Reads the next packet that the host has sent, if there is one.
    pub fn receive(&mut self, buffer: &mut [u8]) -> Option<usize> {
        self.file.read(buffer).ok()
    }

    /// Delivers a packet to the host. The packet is lost if the device's queue is full.
    pub fn send(&mut self, packet: &[u8]) {
        let _ = self.file.write(packet);
    }

    /// The descriptor to poll.
    pub fn descriptor(&self) -> RawFd {
        self.file.as_raw_fd()
    }
}

/// Moves the calling thread, and the processes that it starts afterwards, into a network namespace
/// that only has a loopback device.
///
/// # Errors
/// When network namespaces are not available. They require root and Linux.
pub fn isolate_thread() -> Result<(), String> {
    unshare_network()?;
    set_up(socket(libc::AF_INET)?.as_raw_fd(), "lo")
}

fn unshare_network() -> Result<(), String> {
    // SAFETY: the call only changes the network namespace of this thread.
    match unsafe { libc::unshare(libc::CLONE_NEWNET) } {
        0 => Ok(()),
        _ => Err(last("cannot create a network namespace")),
    }
}

/// The network namespace of the calling thread.
pub fn namespace() -> Result<File, String> {
    File::open("/proc/thread-self/ns/net").map_err(|error| format!("network namespace: {error}"))
}

/// Enables the TUN device and the loopback device, and assigns their addresses.
fn configure(protocol: Protocol, number: u8) -> Result<(), String> {
    let socket = socket(libc::AF_INET)?;
    let socket = socket.as_raw_fd();
    let mut mtu = request(NAME);
    mtu.ifr_ifru.ifru_mtu = MTU;
    control(socket, libc::SIOCSIFMTU, &mut mtu, "the packet size")?;
    set_up(socket, "lo")?;
    set_up(socket, NAME)?;
    let set = |name, what, address| {
        let mut request = request(name);
        request.ifr_ifru.ifru_addr = socket_address(address);
        control(socket, what, &mut request, "an address")
    };
    match protocol {
        Protocol::Ipv4 => {
            set(NAME, libc::SIOCSIFADDR, ipv4(number))?;
            let mask = Ipv4Addr::new(255, 255, 255, 0);
            set(NAME, libc::SIOCSIFNETMASK, mask)
        }
        Protocol::Ipv6 => {
            // Enabling the loopback device assigned an IPv4 address to it. Assigning `0.0.0.0`
            // removes that address.
            set("lo", libc::SIOCSIFADDR, Ipv4Addr::UNSPECIFIED)?;
            set_ipv6(socket, ipv6(number))
        }
    }
}

fn set_up(socket: RawFd, name: &str) -> Result<(), String> {
    let mut up = request(name);
    let flags = libc::IFF_UP | libc::IFF_RUNNING;
    up.ifr_ifru.ifru_flags = libc::c_short::try_from(flags).expect("flags are 16 bits");
    control(socket, libc::SIOCSIFFLAGS, &mut up, "enabling the device")
}

fn socket(family: c_int) -> Result<File, String> {
    // SAFETY: the descriptor is new, and the file owns and closes it.
    unsafe {
        let descriptor = libc::socket(family, libc::SOCK_DGRAM | libc::SOCK_CLOEXEC, 0);
        if descriptor < 0 {
            return Err(last("a socket"));
        }
        Ok(File::from_raw_fd(descriptor))
    }
}

fn set_ipv6(any: RawFd, address: Ipv6Addr) -> Result<(), String> {
    let mut index = request(NAME);
    control(any, libc::SIOCGIFINDEX, &mut index, "the interface index")?;
    let request = libc::in6_ifreq {
        ifr6_addr: libc::in6_addr {
            s6_addr: address.octets(),
        },
        ifr6_prefixlen: 64,
        // SAFETY: the call above has written this field.
        ifr6_ifindex: unsafe { index.ifr_ifru.ifru_ifindex },
    };
    let socket = socket(libc::AF_INET6)?;
    // SAFETY: for a socket of this family, the request takes a pointer to this structure.
    let set = unsafe { libc::ioctl(socket.as_raw_fd(), libc::SIOCSIFADDR, &raw const request) };
    match set {
        0 => Ok(()),
        _ => Err(last("an IPv6 address")),
    }
}

fn request(name: &str) -> libc::ifreq {
    // SAFETY: all zeros is a valid value of this C structure.
    let mut request: libc::ifreq = unsafe { std::mem::zeroed() };
    for (to, from) in request.ifr_name.iter_mut().zip(name.bytes()) {
        *to = libc::c_char::from_ne_bytes([from]);
    }
    request
}

fn socket_address(address: Ipv4Addr) -> libc::sockaddr {
    let mut plain = libc::sockaddr {
        sa_family: libc::sa_family_t::try_from(libc::AF_INET).expect("AF_INET fits the field"),
        sa_data: [0; 14],
    };
    // The first two bytes hold the port, and the address follows them.
    for (to, from) in plain.sa_data[2..6].iter_mut().zip(address.octets()) {
        *to = libc::c_char::from_ne_bytes([from]);
    }
    plain
}

fn control(
    descriptor: RawFd,
    what: libc::c_ulong,
    request: &mut libc::ifreq,
    name: &str,
) -> Result<(), String> {
    // SAFETY: every request used here takes a pointer to this structure.
    match unsafe { libc::ioctl(descriptor, what, std::ptr::from_mut(request)) } {
        0 => Ok(()),
        _ => Err(last(name)),
    }
}

fn last(what: &str) -> String {
    format!("{what}: {}", io::Error::last_os_error())
}
