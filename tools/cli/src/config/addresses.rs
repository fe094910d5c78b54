//! Lists of addresses in a setting: `HOST:PORT,NAME=HOST:PORT`. The first address of a listener setting has no name;
//! each further address has one. This module checks the syntax; the broker judges names and hosts. Pure.

use std::net::Ipv6Addr;

use ouzel_broker::AdvertisedAddress;

/// The port for other nodes, unless an address has another one.
pub(super) const PEER_PORT: u16 = 9492;

/// Splits a list into names and addresses.
pub(super) fn named(list: &str) -> impl Iterator<Item = (Option<&str>, &str)> {
    list.split(',').map(|part| match part.split_once('=') {
        Some((name, address)) => (Some(name.trim()), address.trim()),
        None => (None, part.trim()),
    })
}

/// Checks the syntax of one address to listen on.
pub(super) fn check_address(text: &str) -> Result<(), String> {
    match text.rsplit_once(':') {
        Some((host, port)) if !host.is_empty() && port.parse::<u16>().is_ok() => Ok(()),
        _ => Err(format!("`{text}` is not host:port")),
    }
}

/// Checks the syntax of a list of addresses to listen on.
pub(super) fn check_listeners(list: &str) -> Result<(), String> {
    for (index, (name, address)) in named(list).enumerate() {
        check_address(address)?;
        match name {
            Some(name) if index == 0 => {
                return Err(format!("the first address must not have a name; remove `{name}=`"));
            }
            None if index > 0 => return Err(format!("{address} needs a name: NAME={address}")),
            _ => {}
        }
    }
    Ok(())
}

/// Parses the advertised addresses: `HOST` or `HOST:PORT`, each optionally after `NAME=`, the name of a listener.
/// Returns an empty list for `auto`.
pub(super) fn advertised(list: &str) -> Result<Vec<AdvertisedAddress>, String> {
    if list == "auto" {
        return Ok(Vec::new());
    }
    let each = named(list).map(|(name, address)| {
        let (host, port) =
            host_and_port(address).ok_or_else(|| format!("`{address}` is neither HOST nor HOST:PORT"))?;
        Ok(AdvertisedAddress { listener: name.map(str::to_owned), host: host.to_owned(), port })
    });
    each.collect()
}

/// Parses the addresses of other nodes: `HOST` or `HOST:PORT`. Returns an empty list for `none`.
pub(super) fn peers(list: &str) -> Result<Vec<(String, u16)>, String> {
    if list == "none" {
        return Ok(Vec::new());
    }
    let each = list.split(',').map(|address| match host_and_port(address.trim()) {
        Some((host, port)) if port != Some(0) => Ok((host.to_owned(), port.unwrap_or(PEER_PORT))),
        _ => Err(format!("`{address}` is neither HOST nor HOST:PORT of a running node")),
    });
    each.collect()
}

/// Splits a host from its port. An IPv6 address needs brackets only before a port.
pub(super) fn host_and_port(text: &str) -> Option<(&str, Option<u16>)> {
    if text.parse::<Ipv6Addr>().is_ok() {
        return Some((text, None));
    }
    let (host, port) = match text.strip_prefix('[') {
        Some(rest) => {
            let (host, rest) = rest.split_once(']')?;
            host.parse::<Ipv6Addr>().ok()?;
            (host, if rest.is_empty() { None } else { Some(rest.strip_prefix(':')?) })
        }
        None => text.split_once(':').map_or((text, None), |(host, port)| (host, Some(port))),
    };
    let port = port.map(str::parse).transpose().ok()?;
    (!host.is_empty()).then_some((host, port))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_may_have_a_port() {
        for (text, host, port) in [
            ("broker.example", "broker.example", None),
            ("broker.example:19092", "broker.example", Some(19092)),
            ("10.0.0.1:1", "10.0.0.1", Some(1)),
            ("fd00::1", "fd00::1", None),
            ("[fd00::1]", "fd00::1", None),
            ("[fd00::1]:9092", "fd00::1", Some(9092)),
        ] {
            assert_eq!(host_and_port(text), Some((host, port)), "{text}");
        }
        for text in ["", ":1", "h:", "h:65536", "h:1:2", "[h]:1", "[fd00::1]9092", "[fd00::1"] {
            assert_eq!(host_and_port(text), None, "{text}");
        }
    }

    #[test]
    fn every_further_address_needs_a_name() {
        assert_eq!(check_listeners("0.0.0.0:9092, external=0.0.0.0:9094"), Ok(()));
        for (list, reason) in [
            ("nowhere", "not host:port"),
            ("a=0.0.0.0:1", "remove `a=`"),
            ("0.0.0.0:1,0.0.0.0:2", "0.0.0.0:2 needs a name: NAME=0.0.0.0:2"),
        ] {
            assert!(check_listeners(list).expect_err(list).contains(reason), "{list}");
        }
    }
}
