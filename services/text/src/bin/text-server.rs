//! The entry point of `text-server`. The code is in the library `text`.

fn main() -> std::process::ExitCode {
    chassis::run(&text::SERVER)
}
