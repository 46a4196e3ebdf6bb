//! `ensemble tasks schedule import`: reads a crontab as Debian's cron does (`man 5 crontab`).

use std::collections::BTreeSet;

use command::{Failure, File, Session};
use fuzzing::FuzzTarget;
use jiff::tz::TimeZone;
use ring::digest::{SHA256, digest};

use super::options::{parse_label, unique};
use super::schedule_file::{Change, difference, make_all};
use crate::client::Client;
use crate::schedule::{Missed, Schedule};
use crate::task::{Labels, Spec, Target, is_variable, label_text, now_ms};

/// The label that says from which crontab a schedule comes.
const CRONTAB_LABEL: &str = "crontab";

/// The arguments of `import`.
#[derive(Debug, clap::Args)]
pub(super) struct Import {
    /// The crontab; - is the standard input, as in `crontab -l | ensemble tasks schedule import -`
    file: File,
    /// Its name, which begins the names of its schedules: one for each crontab
    #[arg(long, value_name = "NAME", default_value = "cron")]
    name: String,
    /// Remove the schedules of an earlier import with this name that the crontab no longer has
    #[arg(long)]
    prune: bool,
    /// Each job names a user, as in /etc/crontab. It runs on a worker with the label `user=NAME`
    #[arg(long)]
    system: bool,
    /// The time zone until a line sets CRON_TZ [default: that of this machine]
    #[arg(long, value_name = "ZONE")]
    time_zone: Option<String>,
    /// Run the jobs on a worker with this label; `worker=NAME` names one
    #[arg(long, value_name = "NAME=VALUE", value_parser = parse_label)]
    on: Vec<(String, String)>,
    /// Only show the difference
    #[arg(long)]
    dry_run: bool,
}

impl Import {
    pub(super) async fn run(self, client: &Client, session: &Session) -> Result<(), Failure> {
        let local = || TimeZone::system().iana_name().unwrap_or("UTC").to_owned();
        let mut crontab = Crontab {
            name: self.name,
            has_users: self.system,
            time_zone: self.time_zone.unwrap_or_else(local),
            target: unique("--on", self.on)?,
            ..Crontab::default()
        };
        crontab.read(&session.read(&self.file).await?);
        let Crontab { name, schedules, warnings, errors, .. } = crontab;
        let mut current = client.schedules().await?;
        current.retain(|it| it.tasks().any(|(_, it)| it.labels.get(CRONTAB_LABEL) == Some(&name)));
        let mut changes = difference(current, schedules);
        for warning in warnings {
            session.progress(warning).await;
        }
        // A line that cannot be read may be the one that a schedule comes from.
        if !self.prune || !errors.is_empty() {
            let kept = changes.extract_if(.., |it| matches!(it, Change::Remove(_))).count();
            if kept > 0 {
                let note = format!("{kept} other schedules of the crontab `{name}` stay");
                session.progress(format!("{note}; --prune removes them")).await;
            }
        }
        make_all(changes, self.dry_run, client, session).await?;
        if errors.is_empty() {
            return Ok(());
        }
        Err(Failure::new(format!("these lines were left out:\n{}", errors.join("\n"))))
    }
}

/// A crontab, as far as it has been read.
#[derive(Debug, Default)]
struct Crontab {
    name: String,
    has_users: bool,
    time_zone: String,
    target: Labels,
    variables: Labels,
    names: BTreeSet<String>,
    schedules: Vec<Schedule>,
    warnings: Vec<String>,
    errors: Vec<String>,
}

impl Crontab {
    fn read(&mut self, bytes: &[u8]) {
        for (number, line) in (1..).zip(bytes.split(|byte| *byte == b'\n')) {
            let line = line.trim_ascii();
            if line.is_empty() || line.starts_with(b"#") {
                continue;
            }
            let line = str::from_utf8(line).map_err(|_| "it is not UTF-8 text".to_owned());
            let read = line.and_then(|line| match assignment(line) {
                Some((name, value)) => {
                    self.assign(number, name, value);
                    Ok(())
                }
                None => self.job(line).map(|schedule| self.schedules.push(schedule)),
            });
            self.errors.extend(read.err().map(|reason| format!("line {number}: {reason}")));
        }
    }

    fn assign(&mut self, number: usize, name: &str, value: &str) {
        match name {
            "CRON_TZ" => value.clone_into(&mut self.time_zone),
            "MAILTO" if value.is_empty() => (),
            "MAILTO" => self.warnings.push(format!(
                "line {number}: no mail is sent; set TASKS_WEBHOOK or TASKS_NOTIFY_COMMAND"
            )),
            "RANDOM_DELAY" => self.warnings.push(format!("line {number}: no job is delayed")),
            _ => drop(self.variables.insert(name.to_owned(), value.to_owned())),
        }
    }

    fn job(&mut self, line: &str) -> Result<Schedule, String> {
        let fields = match first_word(line).0 {
            "@every" => 2,
            word if word.starts_with('@') => 1,
            _ => 5,
        };
        let (mut rest, mut time, mut target) = (line, Vec::new(), self.target.clone());
        for _ in 0..fields {
            let (field, after) = first_word(rest);
            time.push(field);
            rest = after;
        }
        let (word, after) = first_word(rest);
        if self.has_users {
            target.insert("user".into(), word.into());
            rest = after;
        } else if word == "root" {
            return Err("the command begins with the name of a user; use --system".into());
        }
        if rest.is_empty() {
            return Err("it is neither a variable nor a time with a command".into());
        }
        let cron = time.join(" ");
        let context = format!("{cron}\n{}\n{}", self.time_zone, label_text(&target));
        let name = self.new_name(rest, &context);
        let (command, input) = split_input(rest);
        let (cmd, argv) = match self.variables.get("SHELL").filter(|shell| *shell != "/bin/sh") {
            Some(shell) => (String::new(), vec![shell.clone(), "-c".into(), command]),
            None => (command, Vec::new()),
        };
        let spec = Spec {
            cmd,
            argv,
            input,
            env: self.variables.clone(),
            directory: self.variables.get("HOME").map_or("~", String::as_str).to_owned(),
            labels: [(CRONTAB_LABEL.to_owned(), self.name.clone())].into(),
            target: if target.is_empty() { Target::Any } else { Target::Labels(target) },
            ..Spec::default()
        };
        let (time_zone, missed, spec) = (self.time_zone.clone(), Missed::Skip, Some(spec));
        let schedule = Schedule { name, cron, time_zone, missed, spec, ..Schedule::default() };
        schedule.check(now_ms()).map_err(|error| error.to_string())?;
        Ok(schedule)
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

/// Reads `NAME = VALUE`. Either may be in quotes, and nothing is expanded.
fn assignment(line: &str) -> Option<(&str, &str)> {
    fn unquoted(text: &str) -> &str {
        let inside = |quote| text.trim().strip_prefix(quote)?.strip_suffix(quote);
        inside('"').or_else(|| inside('\'')).unwrap_or(text.trim())
    }
    let (name, value) = line.split_once('=')?;
    is_variable(unquoted(name)).then(|| (unquoted(name), unquoted(value)))
}

/// Splits a job into its command and its input. The first `%` ends the command, each further one
/// is a line break, and `\%` is a percent sign.
fn split_input(job: &str) -> (String, String) {
    let (mut lines, mut line, mut characters) = (Vec::new(), String::new(), job.chars());
    while let Some(character) = characters.next() {
        match character {
            '%' => lines.push(std::mem::take(&mut line)),
            '\\' => match characters.next() {
                Some('%') => line.push('%'),
                next => line.extend(['\\'].into_iter().chain(next)),
            },
            _ => line.push(character),
        }
    }
    lines.push(line);
    let command = lines.remove(0);
    lines.pop_if(|last| last.is_empty());
    (command, lines.into_iter().map(|line| line + "\n").collect())
}

/// The fuzz targets of the job runner.
pub const FUZZ_TARGETS: &[FuzzTarget] = &[FuzzTarget::new("crontab", fuzz)];

/// Reads a crontab, and computes the times of its jobs around a change to summer time.
fn fuzz(input: &[u8]) -> Option<()> {
    const NOW_MS: i64 = 1_774_745_999_000;
    let has_users = input.starts_with(b"# system");
    let mut crontab = Crontab { name: "cron".into(), has_users, ..Crontab::default() };
    crontab.read(input);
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
        let mut crontab = Crontab { name: "cron".into(), has_users, ..Crontab::default() };
        crontab.read(text.as_bytes());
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
        let lines: Vec<_> = crontab.errors.iter().map(|it| it.split(':').next().unwrap()).collect();
        assert_eq!(lines, ["line 7", "line 8", "line 10", "line 11"]);
        assert!(crontab.warnings[0].starts_with("line 3: no mail"));
        let (first, second) = (spec(&crontab, 0), spec(&crontab, 1));
        assert_eq!(first.cmd, "A=b $HOME/bin/daily.job  >> out # not a comment");
        assert_eq!((&*crontab.schedules[0].cron, first.env.len()), ("5 0 * * *", 0));
        assert_eq!(second.argv, ["/bin/bash", "-c", "date +%F"]);
        assert_eq!(second.input, "Ann,\n\nare 5% done?\n");
        assert_eq!(second.env["GREETING"], " hello ");
        assert_eq!(crontab.schedules[1].time_zone, "Asia/Tokyo");
    }

    #[test]
    fn names_do_not_depend_on_other_lines_and_a_user_becomes_a_label() {
        let job = "17 * * * * www /usr/bin/backup.sh all\n";
        let (one, three) = (read(job, true), read(&format!("@daily www x\n{job}{job}"), true));
        let name = &one.schedules[0].name;
        assert!(name.starts_with("cron-backup-"), "{name}");
        assert_eq!(three.schedules[1].name, *name);
        assert_eq!(three.schedules[2].name, format!("{name}-2"));
        assert_eq!(spec(&one, 0).target.to_text(), "user=www");
    }
}
