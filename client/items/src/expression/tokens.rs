//! Divides an expression into tokens. This never fails: a character that fits nowhere is a token that no rule accepts.

use super::ExpressionFault;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// A letter, followed by letters, digits and `_`.
    Word,
    /// A word that the grammar of this expression uses.
    Keyword,
    /// `#name`
    NamePlaceholder,
    /// `:value`
    ValuePlaceholder,
    Digits,
    /// `<=`, `>=`, `<>`, or any single character.
    Sign,
    End,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Token<'a> {
    pub(super) kind: Kind,
    pub(super) text: &'a str,
    /// The position in the expression, in bytes.
    start: usize,
}

/// The tokens of an expression, and the position of the next one.
pub(super) struct Tokens<'a> {
    text: &'a str,
    /// The last token is [`Kind::End`], and is never passed.
    tokens: Vec<Token<'a>>,
    position: usize,
}

impl<'a> Tokens<'a> {
    pub(super) fn new(text: &'a str, keywords: &[&str]) -> Self {
        let mut tokens = Vec::new();
        let mut rest = text;
        loop {
            rest = rest.trim_start_matches([' ', '\t', '\r', '\n']);
            let start = text.len() - rest.len();
            let (kind, length) = first_token(rest, keywords);
            tokens.push(Token { kind, text: &rest[..length], start });
            rest = &rest[length..];
            if kind == Kind::End {
                return Self { text, tokens, position: 0 };
            }
        }
    }

    /// The number of tokens that have been taken.
    pub(super) fn position(&self) -> usize {
        self.position
    }

    pub(super) fn peek(&self) -> Token<'a> {
        self.tokens[self.position]
    }

    /// Whether the next token is this sign or keyword.
    pub(super) fn is_at(&self, text: &str) -> bool {
        self.peek().text.eq_ignore_ascii_case(text)
    }

    /// Whether a function call begins here.
    pub(super) fn is_at_call(&self) -> bool {
        self.peek().kind == Kind::Word && self.tokens[self.position + 1].text == "("
    }

    /// Takes the next token if it is this sign or keyword.
    pub(super) fn skip(&mut self, text: &str) -> bool {
        let is_there = self.is_at(text);
        self.position += usize::from(is_there);
        is_there
    }

    pub(super) fn require(&mut self, text: &str) -> Result<(), ExpressionFault> {
        if self.skip(text) { Ok(()) } else { Err(self.unexpected()) }
    }

    /// Takes the next token, which must be of this kind.
    pub(super) fn take(&mut self, kind: Kind) -> Result<&'a str, ExpressionFault> {
        let token = self.peek();
        if token.kind != kind {
            return Err(self.unexpected());
        }
        self.position += usize::from(kind != Kind::End);
        Ok(token.text)
    }

    /// The syntax error for the next token.
    pub(super) fn unexpected(&self) -> ExpressionFault {
        let token = self.peek();
        let before = self.tokens[self.position.saturating_sub(1)];
        let after = self.tokens.get(self.position + 1).unwrap_or(&token);
        ExpressionFault::Syntax {
            token: if token.kind == Kind::End { "<EOF>" } else { token.text }.to_owned(),
            near: self.text[before.start..after.start + after.text.len()].trim_end().to_owned(),
        }
    }
}

/// The kind and the length of the token with which a text begins.
fn first_token(text: &str, keywords: &[&str]) -> (Kind, usize) {
    let word_length = || 1 + text.bytes().skip(1).take_while(|&byte| is_in_word(byte)).count();
    let is_keyword = |word: &str| keywords.iter().any(|known| known.eq_ignore_ascii_case(word));
    match *text.as_bytes() {
        [] => (Kind::End, 0),
        [b'a'..=b'z' | b'A'..=b'Z', ..] => {
            let length = word_length();
            (if is_keyword(&text[..length]) { Kind::Keyword } else { Kind::Word }, length)
        }
        [b'#', next, ..] if is_in_word(next) => (Kind::NamePlaceholder, word_length()),
        [b':', next, ..] if is_in_word(next) => (Kind::ValuePlaceholder, word_length()),
        [b'0'..=b'9', ..] => (Kind::Digits, text.bytes().take_while(u8::is_ascii_digit).count()),
        [b'<', b'=' | b'>', ..] | [b'>', b'=', ..] => (Kind::Sign, 2),
        _ => (Kind::Sign, text.chars().next().map_or(0, char::len_utf8)),
    }
}

/// Whether a word or a placeholder can continue with this byte.
pub(super) fn is_in_word(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_'
}
