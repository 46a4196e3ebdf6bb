//! The entry point of `primes-server`. The code is in the library `primes`.

fn main() -> std::process::ExitCode {
    chassis::run(&primes::SERVER)
}
