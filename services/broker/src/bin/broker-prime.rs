//! The entry point of `broker-prime`. The code is in the library `broker`.

fn main() -> std::process::ExitCode {
    chassis::run(&broker::PRIME)
}
