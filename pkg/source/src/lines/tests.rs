use super::EncodingChoice::{Auto, Raw};
use super::*;

const MAX_LINE: usize = 32;

/// Reads an input in chunks of every size, which must make no difference.
fn read(input: &[u8], choice: EncodingChoice) -> (Vec<Line>, Vec<Notice>) {
    let in_chunks = |size| {
        let mut reader = LineReader::new(choice, MAX_LINE);
        let mut lines = Vec::new();
        for chunk in input.chunks(size) {
            reader.push_bytes(chunk);
            lines.extend(std::iter::from_fn(|| reader.next_line().unwrap()));
            assert!(reader.pending.len() <= MAX_LINE + 1);
        }

        reader.end();
        lines.extend(std::iter::from_fn(|| reader.next_line().unwrap()));
        (lines, reader.take_notices().to_vec())
    };

    let expected = in_chunks(1);
    for size in 2..=input.len() {
        assert_eq!(in_chunks(size), expected, "{input:?} by {size}");
    }
    assert!(expected.0.windows(2).all(|pair| pair[0].source.end == pair[1].source.start));
    assert!(expected.0.last().is_none_or(|last| last.source.end == input.len() as u64));
    expected
}

fn texts(lines: &[Line]) -> Vec<&[u8]> {
    lines.iter().map(|line| &line.text[..]).collect()
}

#[test]
fn marks_and_returns_are_removed_unless_raw() {
    let input = b"\xef\xbb\xbfa\r\r\n\r\nb\rc\xff\nlast";
    let (lines, notices) = read(input, Auto);
    assert_eq!(texts(&lines), [&b"a\r"[..], b"", b"b\rc\xff", b"last"]);
    assert_eq!(notices, [Notice::MarkRemoved, Notice::ReturnsRemoved, Notice::Invalid(UTF_8)]);

    let (lines, notices) = read(input, Raw);
    assert_eq!((texts(&lines).join(&b'\n'), notices), (input.to_vec(), vec![]));
    assert_eq!(read(b"a\rb\r", Auto).1, [Notice::OnlyReturns]);
}

#[test]
fn utf16_is_split_at_whole_units() {
    // The second line has the byte of a newline in both halves of units, and next to zero bytes.
    let text = format!("ok 🐟\r\n上ĀਊĀ\n{}\nend", "x".repeat(40));
    for (encoding, order) in [(UTF_16LE, u16::to_le_bytes as fn(u16) -> [u8; 2]), (UTF_16BE, u16::to_be_bytes)] {
        for mark in ["\u{feff}", ""] {
            let input: Vec<_> = format!("{mark}{text}").encode_utf16().flat_map(order).collect();
            let (lines, notices) = read(&input, Auto);
            assert_eq!(texts(&lines), ["ok 🐟", "上ĀਊĀ", &"x".repeat(16), "end"].map(str::as_bytes));
            assert_eq!(lines.iter().map(|line| line.is_partial).collect::<Vec<_>>(), [false, false, true, false]);
            assert_eq!(notices, [Notice::Converted(encoding), Notice::ReturnsRemoved]);
            assert!(read(&input[..input.len() - 1], Auto).1.contains(&Notice::Invalid(encoding)));
        }
    }
}

#[test]
fn named_encodings_are_converted() {
    for (name, input, line) in
        [("Latin-1", &b"\x80 \xe9\n"[..], "€ é"), ("shift_jis", b"\x93\xfa\n", "日"), ("utf16", b"\xfe\xff\0a", "a")]
    {
        assert_eq!(texts(&read(input, EncodingChoice::parse(name).unwrap()).0), [line.as_bytes()]);
    }
    assert!(EncodingChoice::parse("ebcdic").is_err());
    assert_eq!(encoding::of_start(b"\xff\xfe\0\0", Auto), Err(UnsupportedEncodingError));
}

#[test]
fn lines_wait_for_nothing_but_their_newline() {
    let mut reader = LineReader::new(Auto, MAX_LINE);
    reader.push_bytes(b"a\nb");
    assert_eq!(reader.next_line().unwrap().unwrap().source, 0..2);
    assert_eq!(reader.next_line(), Ok(None));
}

#[test]
fn windows_1252_needs_text_without_utf8() {
    let holds = |input: &[u8]| Windows1252Evidence::of(input).unwrap().holds();
    assert!(holds(b"Gr\xf6\xdfe\t5 \x80\r\n") && holds(b"caf\xe9"));
    for other in [&b"ascii"[..], b"\xe9 \xc3\xa9", b"\xe9\xf0\x9f\x98\x80", b"\xe9\x01", b"\xe9 \x81", b"\xff\xfeNN"] {
        assert!(!holds(other), "{other:?}");
    }
}

#[test]
fn other_code_pages_are_not_taken_for_windows_1252() {
    let holds = |label: &str, text: &str| {
        let (bytes, ..) = encoding_rs::Encoding::for_label(label.as_bytes()).unwrap().encode(text);
        Windows1252Evidence::of(&*bytes).unwrap().holds()
    };

    for text in [
        "Größe überschritten: 5 m³, 20 °C, £5",
        "où est le fichier ? accès refusé, coût élevé",
        "¿Qué pasó? nº 5, conexión inválida",
        "operações não concluídas, usuário inválido",
        "è così, più tardi",
        "päivämäärä, blåbærsyltetøy, þýðing",
    ] {
        assert!(holds("windows-1252", text), "{text}");
    }
    for (label, text) in [
        ("windows-1251", "Ошибка подключения"),
        ("windows-1253", "σφάλμα σύνδεσης"),
        ("windows-1250", "Błąd połączenia"),
        ("windows-1250", "Chyba připojení"),
        ("windows-1250", "Soubor neexistuje, uživatel odpověděl"),
        ("windows-1250", "Greška pri čitanju"),
        ("windows-1250", "Időtúllépés történt a fájlban"),
    ] {
        assert!(!holds(label, text), "{text}");
    }
}

#[test]
fn code_pages_are_known_by_their_numbers() {
    for (name, bytes, text) in [
        ("cp932", &b"\x93\xfa\x96\x7b"[..], "日本"),
        ("CP936", b"\xd6\xd0\xce\xc4", "中文"),
        ("cp850", b"Gr\x94\xe1e \xff", "Größe \u{a0}"),
        ("ibm-852", b"b\x88\xa5d", "błąd"),
    ] {
        let mut reader = LineReader::new(EncodingChoice::parse(name).unwrap(), MAX_LINE);
        reader.push_bytes(bytes);
        reader.end();
        assert_eq!(reader.next_line().unwrap().unwrap().text, text);
    }
    assert!(EncodingChoice::parse("cp9").is_err());
}

#[test]
fn cut_lines_end_with_whole_characters() {
    let line = Line { text: "🐟".repeat(50).into(), source: 0..3_100_000, is_partial: true };
    for max in 40..48 {
        let cut = String::from_utf8(line.cut(max).to_vec()).unwrap();
        assert!(cut.ends_with("🐟 … [cut, 3.1 MB]") && (max - 3..=max).contains(&cut.len()), "{cut}");
    }
}

#[test]
fn random_input_is_independent_of_chunks() {
    let mut random = fastrand::Rng::with_seed(1);
    let pieces: [&[u8]; 8] = [b"\xfe\xff", b"\xef\xbb\xbf", b"\n", b"\r", b"\0a", b"\0\n", b"\xd8", b"long enough"];
    for _ in 0..500 {
        let input: Vec<_> = (0..random.usize(..16)).flat_map(|_| pieces[random.usize(..8)].to_vec()).collect();
        read(&input, Auto);
    }
}

#[test]
fn holes_are_skipped_on_request() {
    let input = [&[0; 100][..], b"one\n\0\0t\0o\nlast\0\0\0"].concat();
    for size in 1..=input.len() {
        let mut reader = LineReader::new(Auto, MAX_LINE).skipping_holes();
        let mut lines = Vec::new();
        for chunk in input.chunks(size) {
            reader.push_bytes(chunk);
            lines.extend(std::iter::from_fn(|| reader.next_line().unwrap()));
        }

        reader.end();
        lines.extend(reader.next_line().unwrap());
        assert_eq!(texts(&lines), [&b"one"[..], b"t\0o", b"last"], "by {size}");
    }
}
