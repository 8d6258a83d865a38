#include "sql/fingerprint.h"

#include "common/passwords.h"
#include "common/text.h"
#include "sql/statement_text.h"
#include "sql/text/token_folder.h"
#include "sql/text/token_scanner.h"

#include <algorithm>
#include <array>
#include <cstddef>
#include <cstdint>
#include <cstring>
#include <span>
#include <string_view>
#include <vector>

namespace pgbalancer {

namespace {

constexpr uint64_t kPrime = (uint64_t{1} << 61) - 1;

uint64_t multiply(uint64_t a, uint64_t b) {
    return static_cast<uint64_t>(static_cast<unsigned __int128>(a) * b % kPrime);
}

} // namespace

FingerprintKey::FingerprintKey() : FingerprintKey(std::array{random_u64(), random_u64()}) {}

FingerprintKey::FingerprintKey(const std::array<uint64_t, 2> &secret) {
    for (size_t lane = 0; lane < 2; ++lane) {
        const uint64_t r = secret[lane] % (kPrime - 1) + 1; // never zero, or every text would hash to zero
        uint64_t power = 1;
        for (uint64_t &slot : powers_[lane]) {
            power = multiply(power, r);
            slot = power;
        }
    }
}

bool encoding_embeds_ascii(std::string_view client_encoding) {
    // The encodings that embed no ASCII bytes, with aliases, from PostgreSQL's pg_encname_tbl (src/common/encnames.c).
    static constexpr std::string_view kPlain[] = {
        "abc",         "alt",         "euccn",       "eucjis2004",  "eucjp",       "euckr",       "euctw",
        "iso88591",    "iso885910",   "iso885913",   "iso885914",   "iso885915",   "iso885916",   "iso88592",
        "iso88593",    "iso88594",    "iso88595",    "iso88596",    "iso88597",    "iso88598",    "iso88599",
        "koi8",        "koi8r",       "koi8u",       "latin1",      "latin10",     "latin2",      "latin3",
        "latin4",      "latin5",      "latin6",      "latin7",      "latin8",      "latin9",      "muleinternal",
        "sqlascii",    "tcvn",        "tcvn5712",    "unicode",     "utf8",        "vscii",       "win",
        "win1250",     "win1251",     "win1252",     "win1253",     "win1254",     "win1255",     "win1256",
        "win1257",     "win1258",     "win866",      "win874",      "windows1250", "windows1251", "windows1252",
        "windows1253", "windows1254", "windows1255", "windows1256", "windows1257", "windows1258", "windows866",
        "windows874",
    };
    char name[32];
    size_t size = 0;
    for (const char c : client_encoding) {
        const char lower = c >= 'A' && c <= 'Z' ? static_cast<char>(c | 0x20) : c;
        if ((lower >= 'a' && lower <= 'z') || (lower >= '0' && lower <= '9')) {
            if (size == sizeof name) {
                return true;
            }
            name[size++] = lower;
        }
    }
    return !std::ranges::binary_search(kPlain, std::string_view(name, size));
}

// The keyed hash behind the fingerprint; an Output of TokenFolder.
//
// The token stream is mapped one-to-one to blocks b1 … bn, which are numbers from 1 to p-1 with p = 2^61-1. A block has
// seven bytes of text and a tag for the token's kind and whether it continues. The hash is the value of the polynomial
// b1 r^n + b2 r^(n-1) + … + bn r modulo p, at two secret points r that are chosen independently.
//
// This hash has a proven collision bound. Two different sequences are two different polynomials of degree <= n, whose
// difference has at most n roots. So any two texts chosen without knowledge of the key collide for at most (n/p)² of
// all keys (2^-112 for 32 blocks). Hash values never leave the process, so a client can learn only that its texts do
// not collide. Fast hashes without such a proof have known collisions that hold for every key.
class TokenHash {
  public:
    // The key and the text to be scanned; both must outlive the hash.
    TokenHash(const FingerprintKey &key, std::string_view text)
        : key_(key), text_begin_(text.data()), text_end_(text.data() + text.size()) {}

    void hint(uint64_t value) { push(Tag::hint, value + 1); }
    void word(const char *text, size_t size) {
        while (size > kBlockBytes) {
            push(Tag::word_part, fold_case(load(text) & kBlockMask));
            text += kBlockBytes;
            size -= kBlockBytes;
        }
        push(Tag::word, fold_case(load_short(text, size)));
    }
    void quoted_word(const char *text, size_t size) { bytes(Tag::quoted_part, Tag::quoted, text, size); }
    void literal(LiteralKind kind) { push(Tag::literal, static_cast<uint64_t>(kind)); }
    void operation(const char *text, size_t size) {
        if (size == 1) {
            push(Tag::operation, static_cast<unsigned char>(*text));
        } else {
            bytes(Tag::operation_part, Tag::operation, text, size);
        }
    }

    // A position is a count of blocks from the start of the stream.
    size_t position() const { return absorbed_ + used_; }
    bool can_rewind(size_t position) const { return position >= absorbed_; }
    void truncate(size_t position) { used_ = position - absorbed_; }
    bool same(TokenRange a, TokenRange b) const {
        if (a.end - a.begin != b.end - b.begin) {
            return false;
        }
        const uint64_t *left = blocks_.data() + (a.begin - absorbed_);
        const uint64_t *right = blocks_.data() + (b.begin - absorbed_);
        for (size_t i = 0; i < a.end - a.begin; ++i) {
            if (left[i] != right[i] && !(is_literal(left[i]) && is_literal(right[i]))) {
                return false;
            }
        }
        return true;
    }

    // Call this once, after the last token.
    Fingerprint finish() {
        const size_t whole = used_ & ~size_t{3};
        absorb(whole);
        for (size_t lane = 0; lane < 2; ++lane) {
            for (size_t i = whole; i < used_; ++i) {
                state_[lane] = reduce(Wide{state_[lane] + blocks_[i]} * key_.powers_[lane][0]);
            }
        }
        // The multiplication spreads the value one-to-one over all 64 bits; hash tables index by the low bits.
        return {canonical(state_[0]), canonical(state_[1]) * 0x9e3779b97f4a7c15ULL};
    }

  private:
    static constexpr size_t kBlockBytes = 7;
    static constexpr uint64_t kBlockMask = ~uint64_t{0} >> 8;
    static constexpr size_t kBuffered = 128; // blocks; half of this must be a multiple of four
    static constexpr uint64_t kPrime = (uint64_t{1} << 61) - 1;
    // The tag fills bits 56..60 of a block. It is never 0, so no block is 0, and never 31, so no block reaches p.
    enum class Tag : uint64_t { word = 1, word_part, quoted, quoted_part, operation, operation_part, literal, hint };

    using Wide = unsigned __int128;

    static uint64_t load(const char *text) {
        uint64_t value = 0;
        memcpy(&value, text, sizeof value);
        return value;
    }
    // Returns the `size` bytes (1..7) at `text`, padded with zeros. No token contains a zero byte, so the padding is
    // unambiguous. Never reads outside the scanned text.
    uint64_t load_short(const char *text, size_t size) const {
        const uint64_t mask = ~uint64_t{0} >> (64 - 8 * size);
        const auto left = static_cast<size_t>(text_end_ - text);
        if (left >= 8) {
            return load(text) & mask;
        }
        if (text_end_ - text_begin_ >= 8) {
            return load(text_end_ - 8) >> (64 - 8 * left) & mask;
        }
        uint64_t value = 0;
        for (size_t i = 0; i < size; ++i) {
            value |= uint64_t{static_cast<unsigned char>(text[i])} << (8 * i);
        }
        return value;
    }
    // Converts ASCII upper case to lower case, eight bytes at once.
    static uint64_t fold_case(uint64_t bytes) {
        constexpr uint64_t kOnes = 0x0101010101010101ULL;
        const uint64_t low_bits = bytes & (kOnes * 0x7f);
        const uint64_t from_a = low_bits + kOnes * (0x80 - 'A');
        const uint64_t past_z = low_bits + kOnes * (0x7f - 'Z');
        const uint64_t upper = from_a & ~past_z & ~bytes & (kOnes * 0x80);
        return bytes | upper >> 2;
    }

    void bytes(Tag part, Tag last, const char *text, size_t size) {
        while (size > kBlockBytes) {
            push(part, load(text) & kBlockMask);
            text += kBlockBytes;
            size -= kBlockBytes;
        }
        push(last, load_short(text, size));
    }
    void push(Tag tag, uint64_t value) {
        blocks_[used_++] = static_cast<uint64_t>(tag) << 56 | value;
        if (used_ == kBuffered) {
            // The newer half stays in the buffer, so that truncate() can still remove the latest tokens.
            absorb(kBuffered / 2);
            memcpy(blocks_.data(), blocks_.data() + kBuffered / 2, sizeof(uint64_t) * (kBuffered / 2));
            used_ = kBuffered / 2;
        }
    }
    static bool is_literal(uint64_t block) { return block >> 56 == static_cast<uint64_t>(Tag::literal); }

    // Returns a number below 2^61 + 8 that is congruent to `value` modulo p. `value` must be below 7 * 2^122.
    static uint64_t reduce(Wide value) {
        const uint64_t once = (static_cast<uint64_t>(value) & kPrime) + static_cast<uint64_t>(value >> 61);
        return (once & kPrime) + (once >> 61);
    }
    static uint64_t canonical(uint64_t value) {
        value = (value & kPrime) + (value >> 61);
        return value >= kPrime ? value - kPrime : value;
    }
    // Adds `count` blocks (a multiple of four) to the hash by Horner's rule, four per step. The four products are
    // independent of each other and share one reduction.
    void absorb(size_t count) {
        for (size_t lane = 0; lane < 2; ++lane) {
            const std::array<uint64_t, 4> &r = key_.powers_[lane];
            uint64_t state = state_[lane];
            for (size_t i = 0; i < count; i += 4) {
                state = reduce(Wide{state + blocks_[i]} * r[3] + Wide{blocks_[i + 1]} * r[2] +
                               Wide{blocks_[i + 2]} * r[1] + Wide{blocks_[i + 3]} * r[0]);
            }
            state_[lane] = state;
        }
        absorbed_ += count;
    }

    const FingerprintKey &key_;
    const char *text_begin_;
    const char *text_end_;
    std::array<uint64_t, 2> state_{};
    size_t absorbed_ = 0;                    // number of blocks hashed into state_; truncate() cannot remove them
    size_t used_ = 0;                        // number of blocks in blocks_
    std::array<uint64_t, kBuffered> blocks_; // not initialized: each element is written before it is read
};

std::optional<Fingerprint> fingerprint(std::string_view sql, const FingerprintKey &key, LexRules rules) {
    if (!sql.empty() && memchr(sql.data(), '\0', sql.size()) != nullptr) {
        return std::nullopt;
    }
    TokenHash hash(key, sql);
    // Only a text that begins with a comment or white space can have a hint.
    if (!sql.empty() && sql.front() <= '/') {
        if (const HintValue value = routing_hint(sql); value.any()) {
            constexpr uint64_t kTicket = 1U << 24; // only the presence of a ticket is hashed, not its value
            hash.hint((value.ticket.empty() ? 0 : kTicket) | static_cast<uint64_t>(value.node) << 8 |
                      static_cast<uint64_t>(value.hint));
        }
    }
    TokenFolder folder(hash, sql.data() + sql.size());
    if (!scan_tokens(sql, rules, folder)) {
        return std::nullopt;
    }
    return hash.finish();
}

// Bounds the depth of a text's parse tree from its tokens, before any code recurses over the text.
//
// The meter takes the tokens in order. At each level of parentheses, brackets and CASE it counts what can deepen the
// tree: operators (including words such as LIKE) since the last comma, AND or clause; joins since the last comma; set
// operations since the last semicolon. The bound is the largest sum over the open levels.
class NestingMeter {
  public:
    void word(std::string_view word);
    void operation(std::string_view operation);
    // Call this for quoted names and literals.
    void operand() { after_point_ = false; }

    size_t bound() const { return bound_; }

  private:
    static constexpr size_t kLevelCost = 4; // cost of one level of parentheses, which at worst is a sub-select

    struct Level {
        size_t operators = 0;
        size_t joins = 0;
        size_t set_operations = 0;
        bool is_case = false;
    };
    Level &top() { return levels_.back(); }
    void open(bool is_case);
    void close(bool is_case);
    void add(size_t Level::*counter);

    std::vector<Level> levels_{1};
    size_t outer_ = 0; // total cost of all open levels except the innermost
    size_t bound_ = 0;
    bool after_point_ = false; // the last token was a dot, so the next word is a name even if it is a key word
};

namespace {

enum class WordRole { none, operation, separator, join, set_operation, select, case_opens, case_ends };

struct WordEntry {
    std::string_view word;
    WordRole role;
};

// These are reserved words, so a separator cannot occur as a name, except after a dot. Only operators may be unreserved
// words, because counting one operator too many does no harm.
constexpr WordEntry kWords[] = {
    {"and", WordRole::separator},   {"at", WordRole::operation},        {"between", WordRole::operation},
    {"case", WordRole::case_opens}, {"collate", WordRole::operation},   {"else", WordRole::separator},
    {"end", WordRole::case_ends},   {"escape", WordRole::operation},    {"except", WordRole::set_operation},
    {"ilike", WordRole::operation}, {"in", WordRole::operation},        {"intersect", WordRole::set_operation},
    {"is", WordRole::operation},    {"isnull", WordRole::operation},    {"join", WordRole::join},
    {"like", WordRole::operation},  {"not", WordRole::operation},       {"notnull", WordRole::operation},
    {"on", WordRole::separator},    {"or", WordRole::separator},        {"overlaps", WordRole::operation},
    {"select", WordRole::select},   {"similar", WordRole::operation},   {"tablesample", WordRole::operation},
    {"then", WordRole::separator},  {"union", WordRole::set_operation}, {"when", WordRole::separator},
    {"where", WordRole::separator},
};
constexpr size_t kLongest = 11;
static_assert(std::ranges::is_sorted(kWords, {}, &WordEntry::word));
static_assert(std::ranges::all_of(kWords, [](const WordEntry &entry) { return entry.word.size() <= kLongest; }));

WordRole role_of(std::string_view word) {
    if (word.size() > kLongest) {
        return WordRole::none;
    }
    char folded[kLongest];
    std::ranges::transform(word, folded, [](char c) { return c >= 'A' && c <= 'Z' ? static_cast<char>(c | 0x20) : c; });
    const std::string_view key(folded, word.size());
    const auto at = std::ranges::lower_bound(kWords, key, {}, &WordEntry::word);
    return at != std::end(kWords) && at->word == key ? at->role : WordRole::none;
}

} // namespace

void NestingMeter::add(size_t Level::*counter) {
    ++(top().*counter);
    bound_ = std::max(bound_, outer_ + top().operators + top().joins + top().set_operations);
}

void NestingMeter::open(bool is_case) {
    const Level &level = top();
    outer_ += level.operators + level.joins + level.set_operations + kLevelCost;
    bound_ = std::max(bound_, outer_);
    levels_.push_back({.is_case = is_case});
}

void NestingMeter::close(bool is_case) {
    // Ignore an END that closes no CASE, and an unmatched parenthesis. Any syntax error is left to the parser.
    if (levels_.size() == 1 || top().is_case != is_case) {
        return;
    }
    levels_.pop_back();
    const Level &level = top();
    outer_ -= level.operators + level.joins + level.set_operations + kLevelCost;
}

void NestingMeter::word(std::string_view word) {
    if (after_point_) {
        after_point_ = false;
        return;
    }
    switch (role_of(word)) {
    case WordRole::none: break;
    case WordRole::operation: add(&Level::operators); break;
    case WordRole::separator: top().operators = 0; break;
    case WordRole::join: add(&Level::joins); break;
    case WordRole::set_operation: add(&Level::set_operations); break;
    case WordRole::select: top().operators = top().joins = 0; break;
    case WordRole::case_opens: open(true); break;
    case WordRole::case_ends: close(true); break;
    }
}

void NestingMeter::operation(std::string_view operation) {
    after_point_ = operation == ".";
    if (operation.size() == 1) {
        switch (operation[0]) {
        case '.':
        case ':': return;
        case '(':
        case '[': open(false); return;
        case ')':
        case ']': close(false); return;
        case ',': top().operators = top().joins = 0; return;
        case ';':
            if (levels_.size() == 1) {
                top() = {};
            }
            return;
        default: break;
        }
    }
    add(&Level::operators);
}

namespace {

// An Output of TokenFolder that keeps the tokens.
class TokenList {
  public:
    enum class Kind : uint8_t { word, quoted_word, literal, operation };
    struct Token {
        Kind kind;
        LiteralKind literal;
        std::string_view text; // empty for literals
    };

    void word(const char *text, size_t size) { put({Kind::word, {}, {text, size}}); }
    void quoted_word(const char *text, size_t size) { put({Kind::quoted_word, {}, {text, size}}); }
    void operation(const char *text, size_t size) { put({Kind::operation, {}, {text, size}}); }
    void literal(LiteralKind kind) { put({Kind::literal, kind, {}}); }

    size_t position() const { return tokens_.size(); }
    bool can_rewind(size_t) const { return true; }
    void truncate(size_t position) { tokens_.resize(position); }
    bool same(TokenRange a, TokenRange b) const {
        const auto at = [this](size_t position) { return tokens_.begin() + static_cast<ptrdiff_t>(position); };
        return std::equal(at(a.begin), at(a.end), at(b.begin), at(b.end),
                          [](const Token &x, const Token &y) { return x.kind == y.kind && x.text == y.text; });
    }

    std::vector<Token> &tokens() { return tokens_; }
    // Whether there were more than kMaxTokens tokens. If so, the contents of the list are meaningless.
    bool overflowed() const { return overflowed_; }

  private:
    void put(Token token) {
        if (tokens_.size() < kMaxTokens) {
            tokens_.push_back(token);
        } else {
            overflowed_ = true;
        }
    }
    bool overflowed_ = false;
    std::vector<Token> tokens_;
};

std::string_view constant_of(LiteralKind kind) {
    switch (kind) {
    case LiteralKind::integer: return "1";
    case LiteralKind::numeric: return "1.5";
    case LiteralKind::string: return "'x'"; // not '': the tree shows an empty file name as no file name
    case LiteralKind::national_string: return "N'x'";
    case LiteralKind::bit_string: return "B'1'";
    case LiteralKind::parameter: return "$1";
    }
    return "'x'";
}

// Like constant_of(). The grammar accepts UESCAPE only between a U&'…' string and one special character.
std::string_view canonical_literal(const std::vector<TokenList::Token> &tokens, const TokenList::Token &token) {
    const auto is_uescape = [&token](const TokenList::Token &neighbour) {
        return token.literal == LiteralKind::string && spells(neighbour.text, "uescape");
    };
    return &token != &tokens.back() && is_uescape((&token)[1])     ? "U&'x'"
           : &token != &tokens.front() && is_uescape((&token)[-1]) ? "'!'"
                                                                   : constant_of(token.literal);
}

// Returns the number of tokens of a column such as `t.x,` or `s.t.x AS y,` that `tokens` begin with, or 0.
// `column` is set to its name, as it is written.
ptrdiff_t size_of_plain_column(std::span<const TokenList::Token> tokens, const TokenList::Token *&column) {
    using Kind = TokenList::Kind;
    const auto is = [tokens](size_t at, Kind kind, std::string_view text) {
        return at < tokens.size() && tokens[at].kind == kind && spells(tokens[at].text, text);
    };
    const auto is_name = [tokens](size_t at) {
        return at < tokens.size() && (tokens[at].kind == Kind::word || tokens[at].kind == Kind::quoted_word);
    };
    size_t last = 0;
    while (is_name(last) && is(last + 1, Kind::operation, ".")) {
        last += 2;
    }
    const size_t comma = is(last + 1, Kind::word, "as") && is_name(last + 2) ? last + 3 : last + 1;
    if (last == 0 || !is_name(last) || !is(comma, Kind::operation, ",") || tokens[last].text.size() > kLongestSqlName ||
        tokens[last].text.contains('"')) {
        return 0;
    }
    column = &tokens[last];
    return static_cast<ptrdiff_t>(comma + 1);
}

// Removes the tokens of CanonicalText::omitted_columns, and returns those names.
std::vector<std::string> omit_plain_columns(std::vector<TokenList::Token> &tokens) {
    const auto is_word = [&tokens](size_t at, std::string_view word) {
        return at < tokens.size() && tokens[at].kind == TokenList::Kind::word && spells(tokens[at].text, word);
    };
    if (!is_word(0, "select")) {
        return {};
    }
    const TokenList::Token *column = nullptr;
    const auto first = tokens.begin() + (is_word(1, "distinct") ? 2 : 1);
    const auto second = first + size_of_plain_column({first, tokens.end()}, column);
    auto end = second;
    std::vector<std::string> names;
    while (const ptrdiff_t size = size_of_plain_column({end, tokens.end()}, column)) {
        names.push_back(column->kind == TokenList::Kind::word ? lower_case(column->text) : std::string(column->text));
        end += size;
    }
    tokens.erase(second, end);
    return names;
}

} // namespace

std::optional<CanonicalText> canonical_text(std::string_view sql, LexRules rules, PlainColumns columns) {
    if (!sql.empty() && memchr(sql.data(), '\0', sql.size()) != nullptr) {
        return std::nullopt;
    }
    TokenList list;
    TokenFolder folder(list, sql.data() + sql.size());
    if (!scan_tokens(sql, rules, folder)) {
        return std::nullopt;
    }
    CanonicalText result;
    if (list.overflowed()) {
        result.too_long = true;
        return result;
    }
    if (columns == PlainColumns::omit) {
        result.omitted_columns = omit_plain_columns(list.tokens());
    }
    NestingMeter meter;
    for (const TokenList::Token &token : list.tokens()) {
        // A space follows every token, so that no token can merge with the next.
        switch (token.kind) {
        case TokenList::Kind::word:
            meter.word(token.text);
            result.text += token.text;
            break;
        case TokenList::Kind::quoted_word:
            meter.operand();
            result.text += '"';
            result.text += token.text;
            result.text += '"';
            break;
        case TokenList::Kind::literal:
            meter.operand();
            result.text += canonical_literal(list.tokens(), token);
            break;
        case TokenList::Kind::operation:
            meter.operation(token.text);
            result.text += token.text;
            break;
        }
        result.text += ' ';
    }
    result.nesting = meter.bound();
    return result;
}

} // namespace pgbalancer
