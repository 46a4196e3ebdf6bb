//! The entry point of `task-master`. The code is in the library `tasks`.

fn main() -> std::process::ExitCode {
    chassis::run(&tasks::MASTER)
}
