// outline.cpp: makes the outline of a long text.
//
// The *separators* are comma, WHEN, OR and semicolon. A *piece* is the tokens between two of them, at one level of
// brackets. Its *path* is a hash of these tokens, and of those that lead to its level and clause. Most constants count
// only by their kind. If no piece between two equal separators has a new path, then that part of the text has no name
// that the outline lacks in the same role. So the part is left out.
#include "sql/outline.h"

#include "common/passwords.h"
#include "common/text.h"
#include "sql/classifier.h"
#include "sql/setting_calls.h"
#include "sql/statement_text.h"
#include "sql/text/token_reader.h"
#include "sql/text/word_search.h"

#include <algorithm>
#include <array>
#include <cstring>
#include <optional>
#include <utility>
#include <vector>

namespace pgbalancer {

namespace {

// The budget of one step, in bytes. A token costs kBytesPerToken more.
constexpr ptrdiff_t kBytesPerToken = 8;
constexpr ptrdiff_t kStepBytes = 4 << 20;
constexpr size_t kLongestToken = 4 << 20;
constexpr size_t kMaxPaths = 8192;
constexpr size_t kMaxLevels = 2000;
// Up to this size, repeated statements stay. So a script of a few statements with large values can still be parsed.
constexpr size_t kAllStatementsBytes = 32 * 1024;
// Up to this size, repeated rows and branches stay, because lists and the log show a statement's beginning. Parsing a
// byte takes far longer than reading it here.
constexpr size_t kAllPartsBytes = 2 * kMaxShownStatementBytes;
constexpr size_t kMentionsBytes = 8192; // room for what the unread part mentions
constexpr size_t kLongestCopied = 24;   // of a literal that is data, or of the space between two tokens

enum class Keyword : uint8_t {
    none,
    when,
    or_,
    clause,      // begins a list in which a name has another role than before
    data_clause, // likewise, and the statement's literals are data from here on
    data_verb,   // if it is the first word, the statement's literals are data
    takes_name,  // a function such as set_config or nextval: its literals are names, and not data
};

// The bytes of a word of at most eight letters, in lower case.
constexpr uint64_t packed_word(std::string_view word) {
    uint64_t bytes = 0;
    for (size_t i = 0; i < word.size(); i++) {
        bytes |= uint64_t{static_cast<uint8_t>(word[i] | 0x20)} << (8 * i);
    }
    return bytes;
}

// `head` is packed_word() of the first eight letters.
[[gnu::always_inline]] inline Keyword keyword_of(std::string_view word, uint64_t head) {
    if (word.size() > 8) {
        return spells(word, "returning")                                       ? Keyword::clause
               : spells(word, "set_config") || spells(word, "current_setting") ? Keyword::takes_name
                                                                               : Keyword::none;
    }
    switch (head) {
    case packed_word("when"): return Keyword::when;
    case packed_word("or"): return Keyword::or_;
    case packed_word("by"):
    case packed_word("from"):
    case packed_word("of"):
    case packed_word("set"):
    case packed_word("using"):
    case packed_word("window"): return Keyword::clause;
    case packed_word("select"):
    case packed_word("values"): return Keyword::data_clause;
    case packed_word("call"):
    case packed_word("delete"):
    case packed_word("execute"):
    case packed_word("insert"):
    case packed_word("merge"):
    case packed_word("update"):
    case packed_word("with"): return Keyword::data_verb;
    case packed_word("currval"):
    case packed_word("nextval"):
    case packed_word("setval"): return Keyword::takes_name;
    default: return Keyword::none;
    }
}

} // namespace

// Reads a text once, and copies the parts that the outline needs.
class Outliner {
  public:
    explicit Outliner(LexRules rules) : rules_(rules) {
        levels_.reserve(kMaxLevels + 1);
        level_ = &levels_.emplace_back();
    }

    // Takes one step. Returns false if the outline cannot cover the text.
    bool read(std::string_view arrived, bool is_whole);
    size_t read_bytes() const { return read_bytes_; }
    bool lacks_statements() const { return lacks_statements_; }
    std::string take() { return std::move(out_); }

  private:
    enum class Kind : uint8_t { space, word, quoted_word, literal, operation };
    // A sink for take_token().
    struct Token {
        Kind kind = Kind::space;
        LiteralKind literal_kind{};

        bool is_quoted_literal() const {
            return literal_kind >= LiteralKind::string && literal_kind <= LiteralKind::bit_string;
        }
        void word(const char *, size_t) { kind = Kind::word; }
        void quoted_word(const char *, size_t) { kind = Kind::quoted_word; }
        void operation(const char *, size_t) { kind = Kind::operation; }
        void literal(LiteralKind which) {
            kind = Kind::literal;
            literal_kind = which;
        }
    };
    enum class Last : uint8_t { other, point, takes_name };
    enum Separator : uint8_t { kComma, kWhen, kOr };
    // The place of the last separator of one kind.
    struct Mark {
        uint32_t size = 0;  // of the outline before the separator; 0 if there is none
        uint32_t paths = 0; // how many paths were known then
    };
    struct Level {
        uint64_t base = 0; // the path at the start of the level or of its current clause
        uint64_t path_outside = 0;
        bool takes_name = false; // within a call of a Keyword::takes_name
        std::array<Mark, 3> marks{};
    };

    size_t size_at(const char *p) const { return out_.size() + static_cast<size_t>(p - uncopied_); }
    bool is_data() const { return is_data_ && !level_->takes_name; }
    // The key is secret, so a client cannot make a new piece look like a known one.
    void mix(uint64_t value) {
        const auto product = static_cast<unsigned __int128>(path_ ^ key_[0]) * (value ^ key_[1]);
        path_ = static_cast<uint64_t>(product) ^ static_cast<uint64_t>(product >> 64);
    }
    uint64_t head_of(std::string_view bytes) const;
    void mix_bytes(std::string_view bytes);
    void end_piece();
    void replace(std::string_view part, std::string_view with);
    bool leave_out_repetition(Mark &mark, const char *separator, size_t kept_bytes);

    bool take_tokens(bool is_whole);
    bool add(std::string_view text, Token token);
    void on_word(std::string_view word, bool is_quoted);
    void on_literal(std::string_view literal, LiteralKind kind);
    void on_operation(std::string_view operation);
    void on_separator(Separator separator, const char *at);
    void on_semicolon(const char *at);

    LexRules rules_;
    std::string out_;
    size_t read_bytes_ = 0;    // up to the end of the last token
    size_t scanned_bytes_ = 0; // including the space after it
    size_t checked_bytes_ = 0; // by has_safe_bytes()
    size_t awaited_bytes_ = 0; // an incomplete token is tried again when so much has arrived
    // These point into the text, and are valid during one step.
    const char *begin_ = nullptr;
    const char *end_ = nullptr;
    const char *uncopied_ = nullptr; // the outline so far is out_, and the text from here to read_
    const char *read_ = nullptr;
    std::array<uint64_t, 2> key_{random_u64(), random_u64()};
    uint64_t path_ = 0;
    std::vector<uint64_t> known_paths_ = std::vector<uint64_t>(2 * kMaxPaths); // open addressing; 0 is a free slot
    uint32_t paths_ = 0;
    std::vector<Level> levels_;
    Level *level_;
    Mark statement_mark_;
    Last last_ = Last::other;
    Last next_ = Last::other; // what the current token is for the next one
    bool is_data_ = false;    // the statement's literals are neither code nor the value of a setting
    bool is_full_ = false;
    bool lacks_statements_ = false;
};

// Returns the first eight bytes, padded with zeros.
inline uint64_t Outliner::head_of(std::string_view bytes) const {
    uint64_t head = 0;
    if (end_ - bytes.data() >= 8) [[likely]] {
        memcpy(&head, bytes.data(), 8);
    } else {
        memcpy(&head, bytes.data(), bytes.size());
    }
    return bytes.size() >= 8 ? head : head & ~(~uint64_t{0} << (8 * bytes.size()));
}

inline void Outliner::mix_bytes(std::string_view bytes) {
    for (; bytes.size() >= 8; bytes.remove_prefix(8)) {
        mix(head_of(bytes));
    }
    mix(head_of(bytes)); // only a token's last block ends in a zero
}

inline void Outliner::end_piece() {
    const uint64_t path = path_ | uint64_t{1} << 63;
    size_t slot = path % (2 * kMaxPaths);
    while (known_paths_[slot] != path) {
        if (known_paths_[slot] == 0) {
            known_paths_[slot] = path;
            is_full_ |= ++paths_ == kMaxPaths;
            return;
        }
        slot = (slot + 1) % (2 * kMaxPaths);
    }
}

void Outliner::replace(std::string_view part, std::string_view with) {
    out_.append(uncopied_, part.begin()).append(with);
    uncopied_ = part.end();
}

// Leaves out the text between the mark and `separator`, if it had nothing new and lies behind the outline's first
// `kept_bytes`. Otherwise moves the mark there.
inline bool Outliner::leave_out_repetition(Mark &mark, const char *separator, size_t kept_bytes) {
    if (mark.paths != paths_ || mark.size < kept_bytes) {
        mark = {static_cast<uint32_t>(size_at(separator)), paths_};
        return false;
    }
    if (mark.size > out_.size()) {
        out_.append(uncopied_, mark.size - out_.size());
    } else if (mark.size < out_.size()) {
        out_.resize(mark.size);
    }
    uncopied_ = separator;
    return true;
}

inline void Outliner::on_separator(Separator separator, const char *at) {
    end_piece();
    Mark &mark = level_->marks[separator];
    if (is_data() && leave_out_repetition(mark, at, kAllPartsBytes)) {
        for (Mark &other : level_->marks) {
            other.size = other.size > mark.size ? 0 : other.size;
        }
    }
    path_ = level_->base + separator + 1;
}

void Outliner::on_semicolon(const char *at) {
    end_piece();
    lacks_statements_ |= leave_out_repetition(statement_mark_, at, kAllStatementsBytes);
    path_ = 0;
    *level_ = {};
    is_data_ = false;
}

inline void Outliner::on_word(std::string_view word, bool is_quoted) {
    const bool is_first = path_ == 0;
    mix_bytes(word);
    const std::string_view name = is_quoted ? word.substr(1, word.size() - 2) : word;
    const uint64_t lower = 0x2020202020202020ULL >> (name.size() >= 8 ? 0 : 64 - 8 * name.size());
    const Keyword keyword = keyword_of(name, head_of(name) | lower);
    if (keyword == Keyword::takes_name) {
        next_ = Last::takes_name;
    }
    if (is_quoted || last_ == Last::point) {
        return;
    }
    switch (keyword) {
    case Keyword::when: return on_separator(kWhen, word.begin());
    case Keyword::or_: return on_separator(kOr, word.begin());
    case Keyword::data_verb: is_data_ |= is_first; break;
    case Keyword::data_clause: is_data_ = true; [[fallthrough]];
    case Keyword::clause:
        level_->base = path_;
        level_->marks = {};
        break;
    default: break;
    }
}

inline void Outliner::on_literal(std::string_view literal, LiteralKind kind) {
    const bool is_number = kind == LiteralKind::integer || kind == LiteralKind::numeric;
    if (!is_number && (!is_data() || spells(literal, "'now'"))) {
        mix_bytes(literal);
        return;
    }
    mix(static_cast<uint64_t>(kind));
    if (literal.size() > kLongestCopied && !is_number && kind != LiteralKind::parameter) {
        replace(literal, kind == LiteralKind::string ? "'x'" : kind == LiteralKind::bit_string ? "B'1'" : "N'x'");
    }
}

inline void Outliner::on_operation(std::string_view operation) {
    switch (operation[0]) {
    case ',': return on_separator(kComma, operation.begin());
    case '(':
    case '[': {
        mix_bytes(operation);
        const bool takes_name = level_->takes_name || last_ == Last::takes_name;
        level_ = &levels_.emplace_back(Level{.base = path_, .path_outside = path_, .takes_name = takes_name});
        is_full_ |= levels_.size() > kMaxLevels;
        return;
    }
    case ')':
    case ']':
        if (levels_.size() > 1) {
            end_piece();
            path_ = level_->path_outside;
            levels_.pop_back();
            level_--;
        }
        break;
    case ';':
        if (levels_.size() == 1) {
            return on_semicolon(operation.begin());
        }
        level_->marks = {};
        break;
    case '.': next_ = Last::point; break;
    default: break;
    }
    mix_bytes(operation);
}

// Returns false if the outline has no room for the token.
[[gnu::always_inline]] inline bool Outliner::add(std::string_view text, Token token) {
    // The comments before the first token stay, because they may have a hint.
    if (static_cast<size_t>(text.begin() - read_) > kLongestCopied && read_ != begin_) {
        replace({read_, text.begin()}, " ");
        read_ = text.begin();
    }
    const bool may_shrink = token.is_quoted_literal() && is_data();
    if (size_at(may_shrink ? text.begin() : text.end()) > kLongestRead - kMentionsBytes || is_full_) {
        return false;
    }
    last_ = std::exchange(next_, Last::other);
    switch (token.kind) {
    case Kind::literal: on_literal(text, token.literal_kind); break;
    case Kind::operation: on_operation(text); break;
    default: on_word(text, token.kind == Kind::quoted_word); break;
    }
    read_ = text.end();
    return true;
}

bool Outliner::take_tokens(bool is_whole) {
    constexpr ptrdiff_t kLookAhead = 4; // the scanner needs so many bytes to see where a token ends
    const char *const start = begin_ + scanned_bytes_;
    const char *p = start;
    for (ptrdiff_t budget = kStepBytes; p < end_ && p - start < budget; budget -= kBytesPerToken) {
        if (*p == ' ' && ++p == end_) {
            break;
        }
        const char *const limit = p + std::min(static_cast<size_t>(end_ - p), kLongestToken);
        Token token;
        const char *const behind = token_scanner_detail::take_token(token, p, limit, rules_);
        // A string may continue on a later line.
        const auto may_continue = [&] {
            return limit - behind < kLookAhead ||
                   (token.is_quoted_literal() && TokenReader({behind, limit}).skip_space().size() < kLookAhead);
        };
        if (behind == nullptr || ((!is_whole || limit != end_) && may_continue())) [[unlikely]] {
            scanned_bytes_ = static_cast<size_t>(p - begin_);
            awaited_bytes_ = static_cast<size_t>(end_ - begin_ + (end_ - p) / 8);
            return !is_whole && limit == end_;
        }
        if (token.kind != Kind::space && !add({p, behind}, token)) {
            return false;
        }
        p = behind;
    }
    scanned_bytes_ = static_cast<size_t>(p - begin_);
    return !is_whole || p == end_;
}

bool Outliner::read(std::string_view arrived, bool is_whole) {
    if (!has_safe_bytes(arrived.substr(std::exchange(checked_bytes_, arrived.size())), rules_)) {
        return false;
    }
    if (!is_whole && arrived.size() < awaited_bytes_) {
        return true;
    }
    begin_ = arrived.begin();
    end_ = arrived.end();
    read_ = uncopied_ = begin_ + read_bytes_;
    const bool covers = take_tokens(is_whole);
    out_.append(uncopied_, read_);
    read_bytes_ = static_cast<size_t>(read_ - begin_);
    return covers;
}

// Collects what the readers of an outline would find in the unread part of a text.
class UnreadMentions {
  public:
    explicit UnreadMentions(size_t from) : searched_(from) {}

    // Takes one step.
    void read(std::string_view arrived, bool is_whole) {
        const size_t until = arrived.size() - (is_whole ? 0 : std::min(arrived.size(), 2 * WordSearch::kWindowBytes));
        if (until <= searched_) {
            return;
        }
        add_setting_calls(arrived, searched_, until, settings_);
        if (settings_.sets.size() + settings_.resets.size() > kMaxSettings) {
            settings_.keeps_state = true;
            settings_.sets.clear();
            settings_.resets.assign(settings_.resets.empty() ? 0 : 1, "all");
        }
        WordSearch search(arrived, {"val", "pg_"}, std::exchange(searched_, until), until);
        for (std::string_view word; !(word = search.next()).empty();) {
            has_currval_ |= spells(word, "currval");
            has_lastval_ |= spells(word, "lastval");
            if (spells(word.substr(0, 3), "pg_") && !spells(word, "pg_catalog")) {
                search.charge(WordSearch::kFewTokens);
                settings_.keeps_state |= (builtin_function_effects(lower_case(word)).value_or(0) & kPinSession) != 0;
            }
        }
        settings_.keeps_state |= search.gave_up();
        has_currval_ |= search.gave_up();
    }

    void append_to(Outline &outline) const {
        outline.keeps_state = settings_.keeps_state;
        std::string &text = outline.text.append(" $unread$");
        for (const std::string &name : settings_.sets) {
            text.append("SET \"").append(name).append("\" = 0; ");
        }
        for (const std::string &name : settings_.resets) {
            text.append("RESET \"").append(name).append("\"; ");
        }
        text.append(has_currval_ ? "currval" : has_lastval_ ? "lastval" : "").append(" $unread$");
    }

  private:
    static constexpr size_t kMaxSettings = 28; // so many names always fit into kMentionsBytes

    size_t searched_;
    SettingCalls settings_;
    bool has_currval_ = false;
    bool has_lastval_ = false;
};

struct OutlineMaker::State {
    Outliner outliner;
    std::optional<UnreadMentions> mentions{}; // once the outliner has stopped
};

OutlineMaker::OutlineMaker(LexRules rules) : rules_(rules), state_(new State{Outliner(rules)}) {}

OutlineMaker::~OutlineMaker() = default;

void OutlineMaker::step(std::string_view arrived, bool is_whole) {
    arrived_bytes_ = arrived.size();
    if (!state_->mentions && !state_->outliner.read(arrived, is_whole)) {
        const size_t read = state_->outliner.read_bytes();
        state_->mentions.emplace(read - std::min(read, WordSearch::kWindowBytes)); // the last command may be cut
    }
    if (state_->mentions) {
        state_->mentions->read(arrived, is_whole);
    }
}

void OutlineMaker::read(std::string_view arrived) { step(arrived, false); }

Outline OutlineMaker::finish(std::string_view whole) {
    step(whole, true);
    Outline outline{.text = state_->outliner.take(), .whole_bytes = whole.size()};
    if (state_->mentions) {
        outline.covers = Outline::Covers::beginning;
        state_->mentions->append_to(outline);
    } else if (state_->outliner.lacks_statements()) {
        outline.covers = Outline::Covers::words;
    }
    return outline;
}

} // namespace pgbalancer
