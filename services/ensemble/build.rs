//! Links the unoptimized program at a fixed address. As a position-independent executable, it
//! would spend much of each short command on applying more than half a million relocations.

#[expect(clippy::disallowed_methods, reason = "Cargo describes the build in these variables")]
fn main() {
    let is = |name, value| std::env::var(name).is_ok_and(|actual| actual == value);
    if is("OPT_LEVEL", "0")
        && is("CARGO_CFG_TARGET_OS", "linux")
        && is("CARGO_CFG_TARGET_ENV", "gnu")
    {
        println!("cargo::rustc-link-arg-bins=-no-pie");
    }
    println!("cargo::rerun-if-changed=build.rs");
}
