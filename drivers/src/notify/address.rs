//! The addresses that a URL of a user must not reach, because only the member's machine is meant to.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use url::{Host, Url};

const METADATA: &str = "a link-local or metadata address";
const LOOPBACK: &str = "a loopback address, and `notify.allow_loopback` is not set";
const NO_HOST: &str = "not the address of one host";
/// Metadata services outside the link-local range: Alibaba Cloud, Azure and Oracle Cloud.
const SERVICES: [[u8; 4]; 3] = [[100, 100, 100, 200], [168, 63, 129, 16], [192, 0, 0, 192]];

/// Why no notification is sent to this address, as the end of `the host is …`. `None` if it is allowed.
#[must_use]
pub fn refusal(address: IpAddr, allows_loopback: bool) -> Option<&'static str> {
    let (is_metadata, is_no_host) = match address {
        IpAddr::V4(v4) => {
            let octets = v4.octets();
            (v4.is_link_local() || SERVICES.contains(&octets), octets[0] == 0 || v4.is_broadcast())
        }
        IpAddr::V6(v6) => {
            if let Some(inner) = embedded(v6) {
                return refusal(inner.into(), allows_loopback);
            }
            // The ranges of the services of AWS and Google Cloud.
            let is_service = matches!(v6.segments(), [0xfd00, 0xec2, ..] | [0xfd20, 0xce, ..]);
            (v6.is_unicast_link_local() || is_service, v6.is_unspecified())
        }
    };
    if is_metadata {
        Some(METADATA)
    } else if is_no_host || address.is_multicast() {
        Some(NO_HOST)
    } else {
        (address.is_loopback() && !allows_loopback).then_some(LOOPBACK)
    }
}

/// The IPv4 address that an IPv6 address stands for: mapped, compatible, NAT64 or 6to4.
fn embedded(address: Ipv6Addr) -> Option<Ipv4Addr> {
    let of = |high: u16, low: u16| Ipv4Addr::from((u32::from(high) << 16) | u32::from(low));
    match address.segments() {
        [0, 0, 0, 0, 0, 0, 0, 0 | 1] => None,
        [0, 0, 0, 0, 0, 0 | 0xffff, high, low] | [0x64, 0xff9b, .., high, low] | [0x2002, high, low, ..] => {
            Some(of(high, low))
        }
        _ => None,
    }
}

/// Why nothing can be sent to this URL, as far as that is known without a name server.
#[must_use]
pub fn url_refusal(url: &str, allows_loopback: bool) -> Option<String> {
    let url = match Url::parse(url) {
        Ok(url) => url,
        Err(error) => return Some(format!("the URL is invalid: {error}")),
    };
    let address: IpAddr = match url.host()? {
        Host::Ipv4(address) => address.into(),
        Host::Ipv6(address) => address.into(),
        Host::Domain("localhost") => Ipv4Addr::LOCALHOST.into(),
        Host::Domain(_) => return None,
    };
    refusal(address, allows_loopback).map(|why| format!("the host is {why}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    // These tests only compare addresses. They open no connection and ask no name server.

    #[test]
    fn notify_guard_refuses_addresses_of_the_machine() {
        for (addresses, expected) in [
            (
                "169.254.169.254 169.254.170.2 100.100.100.200 168.63.129.16 fe80::1 fd00:ec2::254",
                Some(METADATA),
            ),
            ("::ffff:169.254.169.254 64:ff9b::a9fe:a9fe 2002:a9fe:a9fe::1 fd20:ce::254", Some(METADATA)),
            ("0.0.0.0 :: ::ffff:0.0.0.0 224.0.0.1 255.255.255.255", Some(NO_HOST)),
            ("10.0.0.8 192.168.1.1 203.0.113.7 2001:db8::1 fd12::1", None),
        ] {
            for address in addresses.split(' ') {
                let found = [false, true].map(|loopback| refusal(address.parse().expect(address), loopback));
                assert_eq!(found, [expected; 2], "{address}");
            }
        }
        for address in ["127.0.0.1", "127.9.9.9", "::1", "::ffff:127.0.0.1"] {
            let found = [false, true].map(|loopback| refusal(address.parse().expect(address), loopback));
            assert_eq!(found, [Some(LOOPBACK), None], "{address}");
        }
    }

    #[test]
    fn notify_guard_reads_every_form_of_an_address() {
        for host in
            ["2130706433", "0x7f.1", "127.1", "[::1]", "LOCALHOST", "h.example@127.0.0.1", "0xa9fea9fe"]
        {
            assert!(url_refusal(&format!("http://{host}/token"), false).is_some(), "{host}");
        }
        assert_eq!(url_refusal("https://hooks.example/token", false), None);
    }
}
