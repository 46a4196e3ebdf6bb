//! `ensemble tasks schedule import`: reads a crontab as Debian's cron does (`man 5 crontab`).

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::{Context as _, bail};
use command::{Failure, File, Session};
use fuzzing::FuzzTarget;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use ring::digest::{SHA256, digest};
use tasks::client::Client;
use tasks::schedule::{Missed, Schedule};
use tasks::task::{Labels, Spec, Target, is_variable, label_text, now_ms};

use super::options::{parse_label, unique};
use super::schedule_file::{Change, difference, limit_removals, make_all};

/// The label that records which crontab a schedule came from.
const CRONTAB_LABEL: &str = "crontab";

const DEFAULT_SHELL: &str = "/bin/sh";
const DEFAULT_PATH: &str = "/usr/local/bin:/usr/bin:/bin:/usr/sbin:/sbin";
/// Users of common images, because the crontab may come from another machine.
const COMMON_USERS: [&str; 8] =
    ["root", "admin", "centos", "debian", "deploy", "ec2-user", "ubuntu", "www-data"];
/// Shell keywords and builtins, which can start a command although they aren't programs.
const SHELL_WORDS: [&str; 22] = [
    ".", ":", "[", "case", "cd", "command", "echo", "eval", "exec", "exit", "export", "for", "if",
    "printf", "set", "source", "test", "time", "ulimit", "umask", "until", "while",
];

/// The arguments of `import`.
#[derive(Debug, clap::Args)]
pub(super) struct Import {
    /// The crontab, or - for standard input, as in `crontab -l | ensemble tasks schedule import -`
    file: File,
    /// The prefix for the schedules' names; use a different one for each crontab
    #[arg(long, value_name = "NAME", default_value = "cron")]
    name: String,
    /// Remove schedules that were imported under this name but are no longer in the crontab
    #[arg(long)]
    prune: bool,
    /// Read a user from each line, as in /etc/crontab, and run on a worker labeled `user=NAME`
    #[arg(long)]
    system: bool,
    /// The time zone to use until a line sets CRON_TZ [default: this machine's]
    #[arg(long, value_name = "ZONE")]
    time_zone: Option<String>,
    /// Run the jobs on a worker with this label; use `worker=NAME` to pick one by name
    #[arg(long, value_name = "NAME=VALUE", value_parser = parse_label)]
    on: Vec<(String, String)>,
    /// Show the changes without making them
    #[arg(long)]
    dry_run: bool,
}

impl Import {
    pub(super) async fn run(self, client: &Client, session: &Session) -> Result<(), Failure> {
        let mut crontab = Crontab {
            name: self.name,
            has_users: self.system,
            time_zone: self.time_zone.or_else(local_zone),
            target: unique("--on", self.on)?,
            users: chassis::platform::user_names(),
            ..Crontab::default()
        };
        crontab.read(&session.read_text(&self.file).await?);
        let Crontab { name, schedules, warnings, errors, .. } = crontab;
        let mut current = client.schedules().await?;
        current.retain(|old| {
            old.tasks().any(|(_, spec)| spec.labels.get(CRONTAB_LABEL) == Some(&name))
        });
        let is_empty = schedules.is_empty();
        let mut changes = difference(current, schedules);
        for warning in warnings {
            session.progress(warning).await;
        }
        // A line that cannot be read may be the one that a schedule comes from.
        let prune = self.prune && errors.is_empty();
        let adds = changes.iter().any(|change| matches!(change, Change::Add(_)));
        if let Some(Change::Remove(old)) = changes.last().filter(|_| adds && !prune) {
            let reason = format!(
                "nothing was changed, because {old} would keep running beside a new line that may \
                 be its edited version"
            );
            let reason = [reason].into_iter().chain(errors).collect::<Vec<_>>().join("\n");
            let remedy = "make every line valid and use --prune to replace the old jobs, or import \
                          a different crontab under another --name";
            return Err(Failure::new(reason).remedy(remedy));
        }
        limit_removals(&mut changes, prune, is_empty, session).await?;
        make_all(changes, self.dry_run, client, session).await?;
        if errors.is_empty() {
            return Ok(());
        }
        Err(Failure::new(format!("these lines were not imported:\n{}", errors.join("\n"))))
    }
}

/// The name of this machine's time zone. It has none if `/etc/localtime` is a copy rather than a
/// link, or if `TZ` holds a rule.
fn local_zone() -> Option<String> {
    let zone = TimeZone::system();
    let now = Timestamp::now();
    let is_utc = zone.to_offset(now).is_zero() && zone.following(now).next().is_none();
    zone.iana_name().or(is_utc.then_some("UTC")).map(str::to_owned)
}

/// A crontab, as far as it has been read.
#[derive(Debug, Default)]
struct Crontab {
    name: String,
    has_users: bool,
    time_zone: Option<String>,
    target: Labels,
    /// The users of this machine.
    users: Vec<String>,
    variables: Labels,
    names: BTreeSet<String>,
    schedules: Vec<Schedule>,
    warnings: Vec<String>,
    errors: Vec<String>,
}

impl Crontab {
    fn read(&mut self, text: &str) {
        for (number, line) in input::lines(text) {
            let read = match assignment(line) {
                Some((name, value)) => {
                    self.assign(number, name, value);
                    Ok(())
                }
                None => self.job(number, line).map(|schedule| self.schedules.push(schedule)),
            };
            self.errors.extend(read.err().map(|reason| format!("line {number}: {reason:#}")));
        }
    }

    fn assign(&mut self, number: usize, name: &str, value: &str) {
        match name {
            "CRON_TZ" => self.time_zone = Some(value.to_owned()),
            "MAILTO" if value.is_empty() => (),
            "MAILTO" => self.warnings.push(format!(
                "line {number}: MAILTO is ignored; set TASKS_WEBHOOK or TASKS_NOTIFY_COMMAND"
            )),
            "LOGNAME" => self.warnings.push(format!("line {number}: LOGNAME is ignored")),
            "RANDOM_DELAY" => self.warnings.push(format!("line {number}: RANDOM_DELAY is ignored")),
            _ => drop(self.variables.insert(name.to_owned(), value.to_owned())),
        }
    }

    fn job(&mut self, number: usize, line: &str) -> anyhow::Result<Schedule> {
        let fields = match first_word(line).0 {
            "@every" => 2,
            word if word.starts_with('@') => 1,
            _ => 5,
        };
        let mut rest = line;
        let mut time = Vec::new();
        let mut target = self.target.clone();
        for _ in 0..fields {
            let (field, after) = first_word(rest);
            time.push(field);
            rest = after;
        }
        let (word, after) = first_word(rest);
        if fields == 5 && is_time_field(word) {
            bail!(
                "`{word}` looks like a sixth time field, but cron only has five; use `schedule \
                 add` for seconds or a year"
            );
        }
        if self.has_users {
            target.insert("user".into(), word.into());
            rest = after;
        } else {
            self.check_no_user(number, word, first_word(after).0)?;
        }
        if rest.is_empty() {
            bail!("expected a variable assignment, or a time followed by a command");
        }
        let cron = time.join(" ");
        let time_zone = self.time_zone.clone().context(
            "this machine's time zone has no name; give one, as in `--time-zone Europe/Berlin`",
        )?;
        let context = format!("{cron}\n{time_zone}\n{}", label_text(&target));
        let name = self.new_name(rest, &context);
        let (command, input) = split_input(rest);
        if command.trim_end().strip_suffix('&').is_some_and(|before| !before.ends_with('\\')) {
            bail!("background processes are killed when the job ends; remove the trailing `&`");
        }
        let (cmd, argv) = match self.variables.get("SHELL").filter(|shell| *shell != DEFAULT_SHELL)
        {
            Some(shell) => (String::new(), vec![shell.clone(), "-c".into(), command]),
            None => (command, Vec::new()),
        };
        let mut env = self.variables.clone();
        env.entry("SHELL".into()).or_insert_with(|| DEFAULT_SHELL.into());
        let spec = Spec {
            cmd,
            argv,
            input,
            env,
            directory: self.variables.get("HOME").map_or("~", String::as_str).to_owned(),
            labels: [(CRONTAB_LABEL.to_owned(), self.name.clone())].into(),
            target: if target.is_empty() { Target::Any } else { Target::Labels(target) },
            ..Spec::default()
        };
        let missed = Missed::Skip;
        let spec = Some(spec);
        let schedule = Schedule { name, cron, time_zone, missed, spec, ..Schedule::default() };
        schedule.check(now_ms())?;
        Ok(schedule)
    }

    /// Checks that a command starting with these two words doesn't start with a user name, as lines
    /// in `/etc/crontab` do.
    fn check_no_user(&mut self, number: usize, first: &str, second: &str) -> anyhow::Result<()> {
        let is_name = first
            .chars()
            .all(|character| character.is_ascii_alphanumeric() || "-_".contains(character));
        if !is_name || second.is_empty() {
            return Ok(());
        }
        let is_user = COMMON_USERS.contains(&first) || self.users.iter().any(|user| user == first);
        let is_command = self.is_command(first);
        let has_user = if is_user {
            !is_command || self.is_command(second)
        } else {
            !is_command && self.is_command(second)
        };
        if has_user {
            bail!("`{first}` looks like a user; use --system, or give the program's full path");
        }
        if !is_command {
            let advice = "if it is a user, use --system";
            self.warnings.push(format!(
                "line {number}: `{first}` is not a program on this machine; {advice}"
            ));
        }
        Ok(())
    }

    /// Whether the shell of this machine knows this name.
    fn is_command(&self, name: &str) -> bool {
        let path = self.variables.get("PATH").map_or(DEFAULT_PATH, String::as_str);
        let is_in = |directory| !name.contains('/') && Path::new(directory).join(name).is_file();
        SHELL_WORDS.contains(&name) || path.split(':').any(is_in)
    }

    /// A name such as `cron-backup-3fa9c1` that stays the same when other lines change.
    fn new_name(&mut self, command: &str, context: &str) -> String {
        let program = first_word(command).0.rsplit('/').next().unwrap_or_default();
        let program: String =
            program.chars().take_while(char::is_ascii_alphanumeric).take(24).collect();
        let hash = digest(&SHA256, format!("{context}\n{command}").as_bytes());
        let hash = hash.as_ref()[..3].iter().fold(0, |all, byte| all << 8 | u32::from(*byte));
        let mut name = format!("{}-{program}-{hash:06x}", self.name);
        // Cron runs a repeated line twice.
        for copy in 2.. {
            if self.names.insert(name.clone()) {
                break;
            }
            name = format!("{}-{program}-{hash:06x}-{copy}", self.name);
        }
        name
    }
}

fn first_word(text: &str) -> (&str, &str) {
    let (word, rest) = text.split_once([' ', '\t']).unwrap_or((text, ""));
    (word, rest.trim_start_matches([' ', '\t']))
}

/// Whether a word such as `*/5`, `?` or `MON-FRI` can only be a field of a time.
fn is_time_field(word: &str) -> bool {
    const DAYS: [&str; 7] = ["sun", "mon", "tue", "wed", "thu", "fri", "sat"];
    let is_value = |value: &str| {
        let number = value.trim_end_matches(['L', 'W']);
        number.chars().all(|character| character.is_ascii_digit())
            || DAYS.contains(&&*value.to_lowercase())
    };
    !word.is_empty()
        && !word.starts_with('/')
        && word.split(['*', '?', '/', ',', '-', '#']).all(is_value)
}

/// Reads `NAME = VALUE`. Either may be in quotes, and nothing is expanded.
fn assignment(line: &str) -> Option<(&str, &str)> {
    fn unquoted(text: &str) -> &str {
        let inside = |quote| text.trim().strip_prefix(quote)?.strip_suffix(quote);
        inside('"').or_else(|| inside('\'')).unwrap_or(text.trim())
    }
    let (name, value) = line.split_once('=')?;
    is_variable(unquoted(name)).then(|| (unquoted(name), unquoted(value)))
}

/// Splits a job into its command and its input, at the first `%`. In the command, `\%` is a percent
/// sign and `\\` a backslash.
fn split_input(job: &str) -> (String, String) {
    let mut command = String::new();
    let mut characters = job.chars();
    while let Some(character) = characters.next() {
        match character {
            '%' => break,
            '\\' => match characters.next() {
                Some(escaped @ ('%' | '\\')) => command.push(escaped),
                next => command.extend(['\\'].into_iter().chain(next)),
            },
            _ => command.push(character),
        }
    }
    // In the input, `%` is a line break, and a backslash escapes only a percent sign.
    let parts = characters.as_str().split("\\%").map(|part| part.replace('%', "\n"));
    let mut input = parts.collect::<Vec<_>>().join("%");
    if !input.is_empty() && !input.ends_with('\n') {
        input.push('\n');
    }
    (command, input)
}

/// The fuzz targets of the job runner.
pub(crate) const FUZZ_TARGETS: &[FuzzTarget] = &[FuzzTarget::new("crontab", fuzz)];

/// Reads a crontab, and computes the times of its jobs around a change to summer time.
fn fuzz(input: &[u8]) -> Option<()> {
    const NOW_MS: i64 = 1_774_745_999_000;
    let has_users = input.starts_with(b"# system");
    let time_zone = Some("UTC".into());
    let mut crontab = Crontab { name: "cron".into(), has_users, time_zone, ..Crontab::default() };
    crontab.read(&input::read(input, input::LIMIT).ok()?);
    for schedule in &crontab.schedules {
        let timetable = schedule.timetable().expect("the schedule was checked");
        assert!(timetable.next_after(NOW_MS).is_none_or(|next| NOW_MS < next));
        assert!(timetable.latest_until(NOW_MS).is_none_or(|latest| latest <= NOW_MS));
    }
    crontab.errors.is_empty().then_some(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str, has_users: bool) -> Crontab {
        let time_zone = Some("UTC".into());
        let mut crontab =
            Crontab { name: "cron".into(), has_users, time_zone, ..Crontab::default() };
        crontab.read(text);
        crontab
    }

    fn spec(crontab: &Crontab, index: usize) -> &Spec {
        crontab.schedules[index].spec.as_ref().unwrap()
    }

    #[test]
    fn variables_apply_to_the_lines_below_and_bad_lines_are_named() {
        let crontab = read(
            "# m h dom mon dow\r
5\t0 * * *   A=b $HOME/bin/daily.job  >> out # not a comment
MAILTO=paul
 GREETING = ' hello '
SHELL=/bin/bash
CRON_TZ=Asia/Tokyo
@reboot start
61 * * * * never
@daily date +\\%F%Ann,%%are 5\\% done?%
0 3 * * *
17 * * * * root cd /
",
            false,
        );
        let lines: Vec<_> =
            crontab.errors.iter().map(|error| error.split(':').next().unwrap()).collect();
        assert_eq!(lines, ["line 7", "line 8", "line 10", "line 11"]);
        assert!(crontab.warnings[0].starts_with("line 3: MAILTO is ignored"));
        let first = spec(&crontab, 0);
        let second = spec(&crontab, 1);
        assert_eq!(first.cmd, "A=b $HOME/bin/daily.job  >> out # not a comment");
        assert_eq!(crontab.schedules[0].cron, "5 0 * * *");
        assert_eq!(first.env, [("SHELL".into(), "/bin/sh".into())].into());
        assert_eq!(second.argv, ["/bin/bash", "-c", "date +%F"]);
        assert_eq!(second.input, "Ann,\n\nare 5% done?\n");
        assert_eq!(second.env["GREETING"], " hello ");
        assert_eq!(crontab.schedules[1].time_zone, "Asia/Tokyo");
    }

    #[test]
    fn backslashes_mean_what_they_mean_to_cron() {
        let (command, input) = split_input(r"printf '\%s\n' 'a\\b' \\%c\\d\%e%");
        assert_eq!(command, r"printf '%s\n' 'a\b' \");
        assert_eq!(input, "c\\\\d%e\n");
    }

    #[test]
    fn line_that_may_mean_something_else_is_named() {
        for (command, error, warning) in [
            ("* * echo hello", "sixth time field", ""),
            ("MON-FRI /bin/job", "sixth time field", ""),
            ("2027 /bin/job", "sixth time field", ""),
            ("ubuntu /opt/job", "looks like a user", ""),
            ("no-such-name cd /", "looks like a user", ""),
            ("no-such-name /opt/job", "", "not a program on this machine"),
            ("/opt/job >/dev/null 2>&1 &", "remove the trailing `&`", ""),
            ("echo echo", "", ""),
            ("/1/2 echo", "", ""),
        ] {
            let crontab = read(&format!("0 3 1 1 * {command}"), false);
            for (found, expected) in [(crontab.errors, error), (crontab.warnings, warning)] {
                assert_eq!(found.is_empty(), expected.is_empty(), "{command}: {found:?}");
                assert!(found.concat().contains(expected), "{command}: {found:?}");
            }
        }
    }

    #[test]
    fn names_do_not_depend_on_other_lines_and_a_user_becomes_a_label() {
        let job = "17 * * * * www /usr/bin/backup.sh all\n";
        let one = read(job, true);
        let three = read(&format!("@daily www x\n{job}{job}"), true);
        let name = &one.schedules[0].name;
        assert!(name.starts_with("cron-backup-"), "{name}");
        assert_eq!(three.schedules[1].name, *name);
        assert_eq!(three.schedules[2].name, format!("{name}-2"));
        assert_eq!(spec(&one, 0).target.to_text(), "user=www");
    }
}
