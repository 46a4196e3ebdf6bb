//! The example commands, for `ensemble demo overlay`, the help and the console.

use command::{Crash, Example, Examples};

const ALL_SIX: &str = "A|B|C-processed;B-processed;E|F-processed;D-processed;E-processed\n";

pub(crate) static EXAMPLES: Examples = Examples {
    origin: "the two-host leader-queue system",
    demo: &[
        Example::new(
            "ensemble overlay forward hello",
            "the request passes through all six processes",
            |output| output.starts_with(ALL_SIX),
        )
        .eventually(),
        Example::new(
            "ensemble overlay query sample OZONE",
            "each worker searches its own readings, and streams the matches",
            |output| ["C/", "D/", "F/"].map(|worker| output.matches(worker).count()) == [2; 3],
        ),
        Example::new(
            "ensemble overlay status",
            "all six processes report their queues",
            |output| output.lines().skip(1).take_while(|line| !line.is_empty()).count() == 6,
        ),
        Example::new(
            "ensemble overlay test",
            "ten concurrent requests get the same response",
            |output| output.contains("10 equal responses"),
        ),
    ],
    crash: Some(Crash {
        target: "overlay-e",
        requests: &[Example::new(
            "ensemble overlay forward --operation word-count 'to be or not to be'",
            "the request takes a detour, and all six words are counted",
            |output| {
                output.starts_with("0 lines, 6 words, 18 bytes\n") && output.contains("detour")
            },
        )
        .eventually()],
    }),
    more: &[
        "ensemble overlay forward --operation word-count 'to be or not to be'",
        "ensemble overlay forward --operation digest --team pink hello",
    ],
    traffic: &[&[
        "ensemble overlay forward hello",
        "ensemble overlay forward --operation word-count 'to be or not to be'",
    ]],
};
