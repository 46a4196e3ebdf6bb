//! Random numbers from the operating system.

use std::hash::{BuildHasher as _, Hasher as _, RandomState};

/// Returns a different seed for each call and each process.
pub fn seed() -> u64 {
    // The standard library seeds its hash maps from the operating system.
    RandomState::new().build_hasher().finish()
}

/// Returns 128 random bits as 32 hexadecimal digits, for secrets.
///
/// # Panics
///
/// The operating system has no random numbers.
pub fn secret() -> String {
    let mut bits = [0; 16];
    let source = rustls::crypto::ring::default_provider().secure_random;
    source.fill(&mut bits).expect("the operating system has randomness");
    hex::encode(bits)
}
