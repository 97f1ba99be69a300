//! Encrypts and decrypts the TLS session tickets of one listener, with the keys of the cluster.
//!
//! A ticket is the time of its key, a random salt, and the session under AES-256-GCM. Each ticket has an AES key of its own, which HKDF
//! derives from the salt and the name of the listener. So no nonce repeats, and no other listener can read it.

use std::sync::Arc;

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce};
use aws_lc_rs::hkdf::{HKDF_SHA256, Salt};
use holdfast_node_base::cluster_time::group_time;
use holdfast_node_channel::ticket_keys::{TICKET_LIFE_MS, TicketKey, TicketKeys};
use rustls::server::ProducesTickets;

const SALT_BYTES: usize = 16;

/// The tickets of one listener.
#[derive(Debug)]
pub struct Tickets {
    keys: Arc<TicketKeys>,
    listener: String,
    stagger: u64,
}

impl Tickets {
    /// For the listener with this name.
    pub fn new(keys: Arc<TicketKeys>, listener: &str) -> Self {
        Self { keys, listener: listener.to_owned(), stagger: random().map_or(0, u64::from_ne_bytes) }
    }

    fn cipher(&self, key: &TicketKey, salt: &[u8; SALT_BYTES]) -> Option<LessSafeKey> {
        let extracted = Salt::new(HKDF_SHA256, salt).extract(&key.secret);
        let purpose = [b"holdfast ticket ", self.listener.as_bytes()];
        Some(LessSafeKey::new(extracted.expand(&purpose, &AES_256_GCM).ok()?.into()))
    }
}

impl ProducesTickets for Tickets {
    fn enabled(&self) -> bool {
        true
    }

    fn lifetime(&self) -> u32 {
        (TICKET_LIFE_MS / 1_000) as u32
    }

    fn encrypt(&self, session: &[u8]) -> Option<Vec<u8>> {
        let key = self.keys.current(group_time(), self.stagger, random)?;
        let salt = random()?;
        let mut sealed = session.to_vec();
        self.cipher(&key, &salt)?.seal_in_place_append_tag(only_nonce(), Aad::empty(), &mut sealed).ok()?;
        Some([&key.made_at.to_be_bytes()[..], &salt, &sealed].concat())
    }

    fn decrypt(&self, ticket: &[u8]) -> Option<Vec<u8>> {
        let (made_at, rest) = ticket.split_first_chunk()?;
        let (salt, sealed) = rest.split_first_chunk()?;
        self.keys.made_at(u64::from_be_bytes(*made_at), group_time()).iter().find_map(|key| {
            let mut sealed = sealed.to_vec();
            let opened = self.cipher(key, salt)?.open_in_place(only_nonce(), Aad::empty(), &mut sealed);
            opened.ok().map(|session| session.to_vec())
        })
    }
}

fn only_nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; NONCE_LEN])
}

fn random<const N: usize>() -> Option<[u8; N]> {
    let mut bytes = [0; N];
    aws_lc_rs::rand::fill(&mut bytes).ok()?;
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_same_listener_with_the_same_key_reads_an_unchanged_ticket() {
        let keys = Arc::<TicketKeys>::default();
        let of = |listener: &str| Tickets::new(Arc::clone(&keys), listener);
        let ticket = of("devices").encrypt(b"session").unwrap();
        assert_ne!(of("devices").encrypt(b"session").unwrap()[8..], ticket[8..]);
        assert_eq!(of("devices").decrypt(&ticket).unwrap(), b"session");
        assert_eq!(of("staff").decrypt(&ticket), None);
        assert_eq!(Tickets::new(Arc::default(), "devices").decrypt(&ticket), None);
        for at in 0..ticket.len() {
            let mut changed = ticket.clone();
            changed[at] ^= 1;
            assert_eq!([of("devices").decrypt(&changed), of("devices").decrypt(&ticket[..at])], [None, None]);
        }
    }
}
