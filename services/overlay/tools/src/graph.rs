//! Draws a configuration's topology as SVG.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use overlay::config::Config;
use overlay_protocol::Team;

/// The distance between processes in a row.
const COLUMN: usize = 150;
/// The distance between rows.
const ROW: usize = 130;
/// The distance between a process and the border of its host.
const MARGIN: usize = 80;
const HEIGHT: usize = 3 * ROW + MARGIN + 20;

/// Returns an SVG with a column for each host, rows for leaders, team leaders and workers, and
/// lines between neighbors. Colors show the teams.
pub(crate) fn graph(config: &Config) -> String {
    let hosts: BTreeSet<_> = config.processes.values().map(|process| &process.host).collect();
    let mut positions = BTreeMap::new();
    let mut boxes = String::new();
    let mut left = 0;
    for host in hosts {
        let mut in_row = [0; 3];
        for (id, process) in config.processes.iter().filter(|(_, process)| process.host == *host) {
            let row = process.role as usize;
            let x = left + MARGIN + in_row[row] * COLUMN;
            positions.insert(id.as_str(), (x, 100 + row * ROW));
            in_row[row] += 1;
        }
        let width = (in_row.into_iter().max().unwrap_or(1) - 1) * COLUMN + 2 * MARGIN;
        let _ = writeln!(
            boxes,
            "<rect x=\"{}\" y=\"20\" width=\"{}\" height=\"{}\" rx=\"12\" fill=\"#f4f5f7\" \
             stroke=\"#c9ced6\"/>\n<text x=\"{}\" y=\"44\" font-size=\"14\" fill=\"#57606a\">\
             {}</text>",
            left + 8,
            width - 16,
            HEIGHT - 40,
            left + width / 2,
            escape(host),
        );
        left += width;
    }
    let mut svg = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {left} {HEIGHT}\" \
         font-family=\"system-ui, sans-serif\" text-anchor=\"middle\">\n\
         <rect width=\"100%\" height=\"100%\" fill=\"#fff\"/>\n{boxes}"
    );
    edges(config, &positions, &mut svg);
    for (id, &(x, y)) in &positions {
        let process = &config.processes[*id];
        let fill = match process.team {
            Team::Green => "#2da44e",
            Team::Pink => "#d6409f",
        };
        let _ = writeln!(
            svg,
            "<circle cx=\"{x}\" cy=\"{y}\" r=\"28\" fill=\"{fill}\"/>\n<text x=\"{x}\" y=\"{}\" \
             font-size=\"20\" font-weight=\"600\" fill=\"#fff\">{}</text>\n<text x=\"{x}\" \
             y=\"{}\" font-size=\"12\" fill=\"#24292f\" \
             paint-order=\"stroke\" stroke=\"#f4f5f7\" stroke-width=\"5\">{} · {}</text>",
            y + 7,
            escape(id),
            y + 46,
            process.role.name().replace('_', " "),
            process.port,
        );
    }
    svg + "</svg>\n"
}

fn edges(config: &Config, positions: &BTreeMap<&str, (usize, usize)>, svg: &mut String) {
    for (id, process) in &config.processes {
        for neighbor in &process.neighbors {
            let Some(to) = positions.get(neighbor.as_str()) else { continue };
            let mutual = config.processes[neighbor].neighbors.contains(id);
            if mutual && neighbor < id {
                continue;
            }
            let from = positions[id.as_str()];
            let dash = if mutual { "" } else { " stroke-dasharray=\"6 5\"" };
            let _ = writeln!(
                svg,
                "<line x1=\"{}\" y1=\"{}\" x2=\"{}\" y2=\"{}\" stroke=\"#57606a\" \
                 stroke-width=\"2\"{dash}/>",
                from.0, from.1, to.0, to.1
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
        assert_eq!(svg.matches("<circle").count(), 6);
        assert_eq!(svg.matches("<line").count(), 6);
        assert!(svg.contains("192.168.1.2") && !svg.contains("dasharray"));
    }

    #[test]
    fn names_are_escaped() {
        let text = overlay::TWO_HOSTS.replace("192.168.1.2", "<script>");
        assert!(!graph(&Config::parse(&text).unwrap()).contains("<script>"));
    }
}
