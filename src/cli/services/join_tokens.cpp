#include "cli/services/join_tokens.h"

#include "common/clock.h"
#include "common/files.h"
#include "common/passwords.h"
#include "common/text.h"
#include "common/unique_fd.h"

#include <algorithm>
#include <fmt/format.h>
#include <sys/file.h>
#include <sys/stat.h>

namespace pgbalancer {

namespace {

constexpr size_t kTokenIdDigits = 6;
constexpr size_t kTokenSecretDigits = 32;
constexpr size_t kMaxJoinTokens = 100;
// The first line of the file. Each further line is "ID.SECRET EXPIRES", with microseconds since the Unix epoch.
constexpr std::string_view kTokenFileHeader = "pgbalancer join tokens 1";

std::string random_hex_digits(size_t count) {
    std::vector<unsigned char> bytes(count / 2);
    random_bytes(bytes);
    return fmt::format("{:02x}", fmt::join(bytes, ""));
}

bool is_hex_digits(std::string_view text, size_t count) {
    return text.size() == count && text.find_first_not_of("0123456789abcdef") == std::string_view::npos;
}

// The file of tokens. While this object exists, root acts as the owner of work_dir: a new file then belongs to the
// service, and a link in work_dir cannot direct root to another file.
class TokenFile {
  public:
    explicit TokenFile(const std::string &work_dir) : work_dir_(work_dir), path_(work_dir + "/join_tokens") {
        struct stat status{};
        switched_ = geteuid() == 0 && stat(work_dir.c_str(), &status) == 0 && status.st_uid != 0 &&
                    setegid(status.st_gid) == 0 && seteuid(status.st_uid) == 0;
    }
    ~TokenFile() {
        if ((switched_ && seteuid(0) != 0) || (getegid() != group_ && setegid(group_) != 0)) {
            abort();
        }
    }
    TokenFile(const TokenFile &) = delete;
    TokenFile &operator=(const TokenFile &) = delete;

    // Returns the tokens that have not expired.
    Result<std::vector<JoinToken>> read() const;
    // Like read(), but first waits for other writers, and keeps them out while this object exists.
    Result<std::vector<JoinToken>> read_for_change();
    Status write(const std::vector<JoinToken> &tokens) const;

  private:
    std::string work_dir_;
    std::string path_;
    gid_t group_ = getegid();
    bool switched_ = false;
    UniqueFd lock_;
};

Result<std::vector<JoinToken>> TokenFile::read() const {
    const auto file = read_file_text(path_);
    if (!file) {
        return file.error();
    }
    std::vector<JoinToken> tokens;
    if (!*file) {
        return tokens;
    }
    const Error unreadable = make_error("\"{}\" is damaged or from a later release; remove it", path_);
    std::string_view text = **file;
    if (take_until(text, '\n') != kTokenFileHeader) {
        return unreadable;
    }
    while (!text.empty()) {
        std::string_view line = take_until(text, '\n');
        auto token = JoinToken::from_text(take_until(line, ' '));
        const auto expires_us = parse_number<int64_t>(take_until(line, ' '));
        if (!token || !expires_us) {
            return unreadable;
        }
        if (*expires_us > wall_now_us()) {
            token->expires_us = *expires_us;
            tokens.push_back(std::move(*token));
        }
    }
    return tokens;
}

Result<std::vector<JoinToken>> TokenFile::read_for_change() {
    const std::string path = path_ + ".lock";
    lock_.reset(open(path.c_str(), O_RDWR | O_CREAT | O_CLOEXEC | O_NOFOLLOW, 0600));
    if (!lock_ || flock(lock_.get(), LOCK_EX) != 0) {
        return system_error("could not write in", work_dir_);
    }
    return read();
}

Status TokenFile::write(const std::vector<JoinToken> &tokens) const {
    std::string text = fmt::format("{}\n", kTokenFileHeader);
    for (const JoinToken &token : tokens) {
        text += fmt::format("{} {}\n", token.text(), token.expires_us);
    }
    const Status written = replace_edited_file(path_, text);
    return written ? written : make_error("could not write \"{}\": {}", path_, written.error().message);
}

} // namespace

Result<JoinToken> JoinToken::from_text(std::string_view text) {
    text = trimmed(text);
    const std::string_view id = take_until(text, '.');
    if (!is_hex_digits(id, kTokenIdDigits) || !is_hex_digits(text, kTokenSecretDigits)) {
        return make_error("the token is incomplete or mistyped: a token has {} hexadecimal digits, a dot, and {} more",
                          kTokenIdDigits, kTokenSecretDigits);
    }
    return JoinToken{.id = std::string(id), .secret = std::string(text)};
}

Result<JoinToken> create_join_token(const std::string &work_dir, std::chrono::seconds lifetime) {
    TokenFile file(work_dir);
    auto tokens = file.read_for_change();
    if (!tokens) {
        return tokens.error();
    }
    if (tokens->size() >= kMaxJoinTokens) {
        return make_error("{} tokens are valid already; revoke one with \"pgbalancer token revoke\"", tokens->size());
    }
    JoinToken token{.id = {},
                    .secret = random_hex_digits(kTokenSecretDigits),
                    .expires_us = wall_now_us() + std::chrono::microseconds(lifetime).count()};
    do {
        token.id = random_hex_digits(kTokenIdDigits);
    } while (std::ranges::count(*tokens, token.id, &JoinToken::id) > 0);
    tokens->push_back(token);
    if (const Status written = file.write(*tokens); !written) {
        return written.error();
    }
    return token;
}

Result<std::vector<JoinToken>> list_join_tokens(const std::string &work_dir) { return TokenFile(work_dir).read(); }

Result<std::optional<JoinToken>> find_join_token(const std::string &work_dir, std::string_view id) {
    const auto tokens = list_join_tokens(work_dir);
    if (!tokens) {
        return tokens.error();
    }
    const auto found = std::ranges::find(*tokens, id, &JoinToken::id);
    return found == tokens->end() ? std::nullopt : std::optional(*found);
}

Status revoke_join_token(const std::string &work_dir, std::string_view id) {
    TokenFile file(work_dir);
    auto tokens = file.read_for_change();
    if (!tokens) {
        return tokens.error();
    }
    if (std::erase_if(*tokens, [id](const JoinToken &token) { return token.id == id; }) == 0) {
        return Error{"this machine has no valid token with that ID; see \"pgbalancer token list\""};
    }
    return file.write(*tokens);
}

} // namespace pgbalancer
