//! Finds the calls of `quoit` in examples. It knows as much of a shell's syntax as the examples use, and expands nothing.

/// Words that precede the name of a program.
const PREFIXES: [&str; 12] =
    ["sudo", "env", "exec", "nice", "time", "if", "then", "else", "while", "until", "do", "!"];

/// The words of each call in the `console` and `sh` blocks of a Markdown page.
pub(super) fn calls_in_page(page: &str) -> Vec<Vec<String>> {
    let mut found = Vec::new();
    let mut lines = page.lines().map(str::trim);
    while let Some(line) = lines.next() {
        let Some(language) = line.strip_prefix("```") else { continue };
        let block = Vec::from_iter(lines.by_ref().take_while(|line| *line != "```")).join("\n");
        match language {
            "console" => found.extend(calls(&block, "$#")),
            "sh" | "bash" => found.extend(calls(&block, "")),
            _ => {}
        }
    }
    found
}

/// The words of each call in a script. If there are `prompts`, a command begins with one of them, and other lines are output.
pub(super) fn calls(script: &str, prompts: &str) -> Vec<Vec<String>> {
    let mut found = Vec::new();
    let mut lines = script.lines();
    while let Some(line) = lines.next() {
        let typed = match line.split_once(' ') {
            _ if prompts.is_empty() => line,
            Some((prompt, rest)) if prompt.len() == 1 && prompts.contains(prompt) => rest,
            _ => continue,
        };
        let mut text = typed.to_owned();
        let commands = loop {
            if let Some(commands) = commands_of(&text) {
                break commands;
            }
            let next = lines.next().unwrap_or_else(|| panic!("this command has no end: {text}"));
            text = format!("{text}\n{next}");
        };
        if text.replace("<<<", "").contains("<<") {
            lines.by_ref().take_while(|line| *line != "EOF").for_each(drop);
        }
        if !["$(", "...", "…"].iter().any(|unknown| text.contains(unknown)) {
            found.extend(commands.iter().filter_map(|words| call_in(words)));
        }
    }
    found
}

/// The words of each simple command, without redirections and comments. `None` if the text continues on the next line.
fn commands_of(text: &str) -> Option<Vec<Vec<String>>> {
    let mut commands = Vec::new();
    let mut words = Vec::new();
    let mut rest = text;
    let mut is_redirected = false;
    while let Some(first) = rest.chars().next() {
        // A digit before an arrow is the number of a descriptor.
        let arrow = rest.strip_prefix(['1', '2']).unwrap_or(rest);
        if arrow.starts_with(['<', '>']) {
            is_redirected = true;
            rest = arrow.trim_start_matches(['<', '>', '&']);
        } else if first == '#' {
            rest = rest.trim_start_matches(|it| it != '\n');
        } else if "|&;()\n".contains(first) {
            is_redirected = false;
            commands.push(std::mem::take(&mut words));
            rest = &rest[1..];
        } else if let Some(after) = rest.strip_prefix([' ', '\t']).or(rest.strip_prefix("\\\n")) {
            rest = after;
        } else {
            let (word, after) = first_word(rest)?;
            if !std::mem::take(&mut is_redirected) {
                words.push(word);
            }
            rest = after;
        }
    }
    commands.push(words);
    (!text.ends_with('|') && !text.ends_with("&&")).then_some(commands)
}

/// The first word without its quotes, and the text after it. `None` if the word has no end.
fn first_word(text: &str) -> Option<(String, &str)> {
    let mut word = String::new();
    let mut quote = None;
    let mut characters = text.char_indices();
    while let Some((at, character)) = characters.next() {
        match (quote, character) {
            (Some(open), _) if open == character => quote = None,
            (None | Some('"'), '\\') => {
                word.extend(Some(characters.next()?.1).filter(|it| *it != '\n'));
            }
            (None, '\'' | '"') => quote = Some(character),
            (None, _) if " \t\n|&;()<>".contains(character) => return Some((word, &text[at..])),
            _ => word.push(character),
        }
    }
    quote.is_none().then_some((word, ""))
}

/// The words from `quoit` on, if a command runs this program.
fn call_in(words: &[String]) -> Option<Vec<String>> {
    let (first, rest) = words.split_first()?;
    match first.as_str() {
        // The option of sudo, with its user.
        "-u" => call_in(rest.get(1..)?),
        "kubectl" => call_in(rest.split(|word| word == "--").nth(1)?),
        word if PREFIXES.contains(&word) || word.contains('=') || word.starts_with('-') => {
            call_in(rest)
        }
        word => (word == "quoit" || word.ends_with("/quoit")).then(|| words.to_vec()),
    }
}

#[test]
fn calls_are_found_among_the_other_parts_of_a_page() {
    let page = r#"quoit in prose
```console
$ A=1 sudo -u quoit quoit put t 'a b' "c\"d" \
    --ttl 1h 2>&1 > out | cat & # it's a comment
quoit in the output
# systemctl start quoit && quoit ready
$ cat > file <<'EOF'
# quoit in a file
EOF
$ quoit get t $(date)
$ echo '{
}' | target/release/quoit transact
```
```sh
# quoit in a comment
kubectl exec quoit-0 -- quoit status
```
```text
quoit in a text
```"#;
    let expected: [&[&str]; 4] = [
        &["quoit", "put", "t", "a b", "c\"d", "--ttl", "1h"],
        &["quoit", "ready"],
        &["target/release/quoit", "transact"],
        &["quoit", "status"],
    ];
    assert_eq!(calls_in_page(page), expected);
}
