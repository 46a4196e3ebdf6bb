//! The entry point of `broker-gcd`. The code is in the library `broker`.

fn main() -> std::process::ExitCode {
    chassis::run(&broker::GCD)
}
