//! Runs the fuzz target that `FUZZ_TARGET` names, or lists the targets without it. One program has
//! them all, so that it is linked once. Generated seeds are written to the directory `FUZZ_SEEDS`.

#![no_main]

use std::path::Path;
use std::sync::LazyLock;
use std::{env, fs, process};

use fuzzing::FuzzTarget;
use libfuzzer_sys::{fuzz_mutator, fuzz_target, fuzzer_mutate};

/// The limits of integers, in MessagePack and as text.
const EXTREMES: [&[u8]; 8] = [
    b"\xcf\xff\xff\xff\xff\xff\xff\xff\xff",
    b"\xcf\xff\xff\xff\xff\xff\xff\xff\xfe",
    b"\xcf\x7f\xff\xff\xff\xff\xff\xff\xff",
    b"\xd3\x80\0\0\0\0\0\0\0",
    b"\xce\xff\xff\xff\xff",
    b"18446744073709551615",
    b"9223372036854775807",
    b"-9223372036854775808",
];

static TARGET: LazyLock<&FuzzTarget> = LazyLock::new(|| {
    let mut targets = catalog::FUZZ_TARGETS.iter().copied().flatten();
    let Ok(name) = env::var("FUZZ_TARGET") else {
        targets.for_each(|target| println!("{}", target.name));
        process::exit(0);
    };
    targets.find(|target| target.name == name).unwrap_or_else(|| {
        eprintln!("there is no fuzz target {name}; fuzz/README.md lists them");
        process::exit(2)
    })
});

fn write_seeds(target: &FuzzTarget) {
    let Some(directory) = env::var_os("FUZZ_SEEDS") else { return };
    for (number, seed) in (target.seeds)().iter().enumerate() {
        let path = Path::new(&directory).join(format!("seed-{number}"));
        fs::write(path, seed).expect("FUZZ_SEEDS is a writable directory");
    }
}

fuzz_target!(init: write_seeds(&TARGET), |input: &[u8]| {
    (TARGET.run)(input);
});

// Every fourth mutation replaces a byte with an extreme number. libFuzzer alone rarely does,
// because a large number is longer than a small one.
fuzz_mutator!(|data: &mut [u8], size: usize, max_size: usize, seed: u32| {
    let extreme = EXTREMES.get(seed as usize % (4 * EXTREMES.len()));
    let Some(extreme) = extreme.filter(|it| 0 < size && size + it.len() <= max_size) else {
        return fuzzer_mutate(data, size, max_size);
    };
    let at = (seed >> 8) as usize % size;
    data.copy_within(at + 1..size, at + extreme.len());
    data[at..][..extreme.len()].copy_from_slice(extreme);
    size - 1 + extreme.len()
});
