//! Allows unencrypted ports only on loopback and private addresses.

use std::net::{IpAddr, SocketAddr};

use anyhow::{Context as _, bail};

/// Rejects addresses that are reachable from a public network in clear text, because such a port
/// serves every client. `secure` means that the port accepts only TLS.
pub(crate) fn reject_clear_text(address: SocketAddr, secure: bool) -> anyhow::Result<()> {
    let protection = "TLS; set ENSEMBLE_TLS_DIR (`ensemble certs` creates the files) without \
                      ENSEMBLE_TLS_OPTIONAL";
    reject_public_address(address, secure, protection)
}

/// Like [`reject_clear_text`], for a port whose `protection` is not TLS.
pub(crate) fn reject_public_address(
    address: SocketAddr,
    secure: bool,
    protection: &str,
) -> anyhow::Result<()> {
    if secure {
        return Ok(());
    }
    let is_wildcard = address.ip().is_unspecified();
    let reachable_at = if is_wildcard { interface_addresses()? } else { vec![address.ip()] };
    let Some(public) = public_address(&reachable_at, address.is_ipv4()) else { return Ok(()) };
    let connective =
        if is_wildcard { format!(" is reachable at {public}, which is") } else { ":".to_owned() };
    bail!(
        "{address}{connective} neither a loopback nor a private address, so it needs \
         {protection}, or listen on another address"
    );
}

fn public_address(addresses: &[IpAddr], only_v4: bool) -> Option<IpAddr> {
    let mut reached = addresses.iter().filter(|ip| ip.is_ipv4() || !only_v4);
    reached.find(|ip| !is_private(**ip)).copied()
}

fn is_private(ip: IpAddr) -> bool {
    match ip.to_canonical() {
        IpAddr::V4(ip) => {
            // 100.64.0.0/10 is not routed on the internet (RFC 6598). Tailscale uses it.
            let is_shared = matches!(ip.octets(), [100, 64..128, ..]);
            ip.is_loopback() || ip.is_private() || ip.is_link_local() || is_shared
        }
        IpAddr::V6(ip) => ip.is_loopback() || ip.is_unique_local() || ip.is_unicast_link_local(),
    }
}

fn interface_addresses() -> anyhow::Result<Vec<IpAddr>> {
    let interfaces =
        if_addrs::get_if_addrs().context("cannot list the addresses of this machine")?;
    Ok(interfaces.iter().map(|interface| interface.ip()).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clear_text_on_all_interfaces_requires_private_addresses() {
        let addresses = |text: &str| {
            text.split(' ').map(|ip| ip.parse().expect("an address")).collect::<Vec<IpAddr>>()
        };
        let pod = addresses("127.0.0.1 ::1 10.244.1.7 100.64.0.0 100.127.255.255 fd00::7 fe80::7");
        assert_eq!(public_address(&pod, false), None);
        let both = addresses("127.0.0.1 10.0.0.1 2001:db8::7 100.128.0.1");
        assert_eq!(public_address(&both, false), Some(both[2]));
        // 0.0.0.0 does not include IPv6 addresses.
        assert_eq!(public_address(&both, true), Some(both[3]));
    }
}
