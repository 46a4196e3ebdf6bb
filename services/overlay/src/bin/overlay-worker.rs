//! The entry point of `overlay-worker`. The code is in the `overlay` library.

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    shim::run_if_requested().unwrap_or_else(|| chassis::run(&overlay::WORKER))
}
