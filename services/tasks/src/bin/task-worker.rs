//! The entry point of `task-worker`. The code is in the library `tasks`.

fn main() -> std::process::ExitCode {
    chassis::run(&tasks::WORKER)
}
