//! Draws a configuration's topology as SVG.
//!
//! Each host is a column, and each process is in one of three rows. Neighbors are never more than
//! one row apart, and edges stay in the gaps between the rows, so no edge crosses a process.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use overlay::config::{Config, Process};
use overlay_protocol::{Role, Team};

/// The distance between rows.
const ROW: usize = 140;
/// Half the height of a process.
const RADIUS: usize = 26;
/// The space between two processes, and around them.
const GAP: usize = 24;
/// The width of a wide character.
const CHARACTER: usize = 12;
const HEIGHT: usize = 2 * ROW + 200;

type Positions<'a> = BTreeMap<&'a str, (usize, usize)>;

/// Returns the SVG. Colors show the teams.
pub(crate) fn graph(config: &Config) -> String {
    let longest = config.processes.keys().map(String::len).max().unwrap_or_default();
    let width = (longest * CHARACTER + GAP).max(140);
    let mut shapes = String::new();
    let (positions, right) = hosts(config, width + GAP, &mut shapes);
    edges(config, &positions, &mut shapes);
    for (id, &(x, y)) in &positions {
        let process = &config.processes[*id];
        let fill = match process.team {
            Team::Green => "#1a7f37",
            Team::Pink => "#bf3989",
        };
        let _ = writeln!(
            shapes,
            "<g transform=\"translate({x} {y})\" fill=\"#fff\">\n<rect x=\"-{}\" y=\"-{RADIUS}\" \
             width=\"{width}\" height=\"{}\" rx=\"14\" fill=\"{fill}\"/>\n<text y=\"-2\" \
             font-size=\"18\" font-weight=\"600\">{}</text>\n<text y=\"16\" font-size=\"12\">{} · \
             {}</text>\n</g>",
            width / 2,
            2 * RADIUS,
            escape(id),
            process.role.name().replace('_', " "),
            process.port,
        );
    }
    format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {right} {HEIGHT}\" \
         font-family=\"system-ui, sans-serif\" text-anchor=\"middle\">\n\
         <rect width=\"100%\" height=\"100%\" fill=\"#fff\"/>\n{shapes}</svg>\n"
    )
}

/// Draws the hosts. Returns the positions of their processes, and the width of the picture.
fn hosts<'a>(config: &'a Config, column: usize, svg: &mut String) -> (Positions<'a>, usize) {
    let mut hosts = BTreeMap::<_, [Vec<&str>; 3]>::new();
    for (id, process) in &config.processes {
        let rows = hosts.entry((process.host_number, &process.host)).or_default();
        rows[row(config, process)].push(id);
    }
    let mut positions = Positions::new();
    let mut left = GAP;
    for ((_, host), rows) in hosts {
        let fullest = rows.iter().map(Vec::len).max().unwrap_or_default();
        let width = (fullest * column).max(host.len() * CHARACTER) + GAP;
        for (row, ids) in rows.iter().enumerate() {
            let first = left + (width + column - ids.len() * column) / 2;
            let position = |index| (first + index * column, 110 + row * ROW);
            positions.extend(ids.iter().enumerate().map(|(index, id)| (*id, position(index))));
        }
        let _ = writeln!(
            svg,
            "<rect x=\"{left}\" y=\"20\" width=\"{width}\" height=\"{}\" rx=\"12\" \
             fill=\"#f4f5f7\" stroke=\"#c9ced6\"/>\n<text x=\"{}\" y=\"48\" font-size=\"14\" \
             fill=\"#57606a\">{}</text>",
            HEIGHT - 40,
            left + width / 2,
            escape(host),
        );
        left += width + GAP;
    }
    (positions, left)
}

/// A worker that is a leader's neighbor joins the team leaders in the middle row.
fn row(config: &Config, process: &Process) -> usize {
    let mut neighbors = process.neighbors.iter().filter_map(|id| config.processes.get(id));
    let is_near_leader = neighbors.any(|neighbor| neighbor.role == Role::Leader);
    (process.role as usize).min(if is_near_leader { 1 } else { 2 })
}

fn edges(config: &Config, positions: &Positions<'_>, svg: &mut String) {
    for (id, process) in &config.processes {
        for neighbor in &process.neighbors {
            let Some(&to) = positions.get(neighbor.as_str()) else { continue };
            let mutual = config.processes[neighbor].neighbors.contains(id);
            if mutual && neighbor < id {
                continue;
            }
            let mut ends = [positions[id.as_str()], to];
            ends.sort_by_key(|(_, y)| *y);
            let [(x1, y1), (x2, y2)] = ends;
            let start = y1 + RADIUS;
            let rest = if y1 == y2 {
                format!("Q{} {} {x2} {start}", x1.midpoint(x2), start + 2 * RADIUS)
            } else {
                format!("L{x2} {}", y2 - RADIUS)
            };
            let dash = if mutual { "" } else { " stroke-dasharray=\"6 5\"" };
            let _ = writeln!(
                svg,
                "<path d=\"M{x1} {start} {rest}\" fill=\"none\" stroke=\"#57606a\" \
                 stroke-width=\"2\"{dash}/>"
            );
        }
    }
}

fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_process_and_edge_is_drawn_once() {
        let svg = graph(&Config::parse(overlay::TWO_HOSTS).unwrap());
        assert_eq!(svg.matches("<g ").count(), 6);
        assert_eq!(svg.matches("<path").count(), 6);
        assert!(svg.contains("192.168.1.2") && !svg.contains("dasharray"));
    }

    #[test]
    fn no_edge_skips_a_row() {
        let mut config = Config::parse(overlay::TWO_HOSTS).unwrap();
        config.processes.get_mut("D").unwrap().neighbors.push("A".into());
        let rows = ["A", "B", "C", "D"].map(|id| row(&config, &config.processes[id]));
        assert_eq!(rows, [0, 1, 2, 1]);
    }

    #[test]
    fn names_are_escaped() {
        let text = overlay::TWO_HOSTS.replace("192.168.1.2", "<script>");
        assert!(!graph(&Config::parse(&text).unwrap()).contains("<script>"));
    }
}
