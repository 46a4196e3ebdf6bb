//! The fault test's commands and the journal they write. An attempt adds lines when it starts,
//! while it runs and when it ends. The journal therefore shows what really ran, whatever the master
//! reports.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::{env, fs, io};

use chassis::platform::SHELL;
use tasks::task::Spec;

/// The command of each task. The first attempt of a long task runs for `TICKS` quarters of a
/// second, or until the test ends. It does so in a child, which must be killed with its parent.
const COMMAND: &str = r#"
    journal=$DIRECTORY/journal; [ -O "$DIRECTORY" ] || journal=/dev/null
    log() { echo "$NAME $1 $TASK_ATTEMPT" >> "$journal"; }
    log start; echo "attempt $TASK_ATTEMPT"
    if [ "$TASK_ATTEMPT" = 1 ] && [ "$TICKS" != 0 ]; then
        while [ $((TICKS -= 1)) -gt 0 ] && [ ! -e "$DIRECTORY/stop" ]; do
            sleep 0.25; log alive
        done &
        wait
    else
        sleep 0.02
    fi
    log end"#;
/// The same for `cmd.exe`, which cannot share a file that it writes, and waits by pinging. The
/// space before `>>` keeps the attempt's number from being read as a file handle. Parentheses would
/// do that too, but Wine 8 does not redirect their output.
const CMD_COMMAND: &str = concat!(
    r#"echo %NAME% start %TASK_ATTEMPT% >>"%DIRECTORY%\%NAME%""#,
    r#" & echo attempt %TASK_ATTEMPT%& ping -n %PINGS% 127.0.0.1 >nul"#,
    r#" & echo %NAME% end %TASK_ATTEMPT% >>"%DIRECTORY%\%NAME%""#,
);
/// The command of a task for all workers, whose line has the name of its worker.
const BROADCAST: &str =
    r#"[ ! -O "$DIRECTORY" ] || echo "$NAME $TASK_WORKER" >> "$DIRECTORY/journal""#;
const CMD_BROADCAST: &str = r#"echo %NAME% %TASK_WORKER% >>"%DIRECTORY%\%NAME%-%TASK_WORKER%""#;

/// The directory with the journal of one run. Workers in containers cannot reach it.
pub(super) struct Journal(PathBuf);

impl Journal {
    pub(super) fn open(run: &str) -> io::Result<Self> {
        let directory = env::temp_dir().join(format!("ensemble-test-tasks-{run}"));
        chassis::trust::create_directory(&directory, 0o700)?;
        Ok(Self(directory))
    }

    /// Returns a task that writes to this journal. With 0 `seconds` it is short.
    pub(super) fn task(&self, name: &str, seconds: u32) -> Spec {
        let env = [
            ("DIRECTORY", self.0.display().to_string()),
            ("NAME", name.to_owned()),
            ("TICKS", (4 * seconds).to_string()),
            ("PINGS", (1 + seconds / 4).to_string()),
        ];
        let env = env.map(|(name, value)| (name.to_owned(), value)).into();
        let cmd = if SHELL == "cmd.exe" { CMD_COMMAND } else { COMMAND };
        Spec { cmd: cmd.to_owned(), env, ..Spec::default() }
    }

    /// Returns a task that writes the name of each worker that runs it to this journal.
    pub(super) fn broadcast(&self, name: &str) -> Spec {
        let cmd = if SHELL == "cmd.exe" { CMD_BROADCAST } else { BROADCAST };
        Spec { cmd: cmd.to_owned(), ..self.task(name, 0) }
    }

    /// Makes the long tasks end.
    pub(super) fn stop_long_tasks(&self) -> io::Result<()> {
        fs::write(self.0.join("stop"), "")
    }

    /// Returns the lines of each task, such as `start 1`, and removes the directory. Of a series of
    /// equal `alive` lines only one is kept.
    pub(super) fn close(self) -> io::Result<BTreeMap<String, Vec<String>>> {
        let mut tasks = BTreeMap::<_, Vec<String>>::new();
        for file in fs::read_dir(&self.0)? {
            let text = fs::read_to_string(file?.path())?;
            for (name, line) in text.lines().filter_map(|line| line.trim().split_once(' ')) {
                let lines = tasks.entry(name.to_owned()).or_default();
                if !line.starts_with("alive") || lines.last().is_none_or(|last| last != line) {
                    lines.push(line.to_owned());
                }
            }
        }
        // A command that never ends may still have its file open.
        let _ = fs::remove_dir_all(&self.0);
        Ok(tasks)
    }
}
