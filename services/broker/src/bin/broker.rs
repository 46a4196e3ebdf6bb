//! The entry point of `broker`. The code is in the library `broker`.

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    chassis::run(&broker::BROKER)
}
