//! The entry point of `broker`. The code is in the library `broker`.

fn main() -> std::process::ExitCode {
    chassis::run(&broker::BROKER)
}
