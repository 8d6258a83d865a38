#include "common/passwords.h"

#include "common/text.h"
#include "common/unique_fd.h"

#include <algorithm>
#include <cerrno>
#include <charconv>
#include <climits>
#include <cstdlib>
#include <cstring>
#include <openssl/crypto.h>
#include <openssl/evp.h>
#include <openssl/params.h>
#include <stringprep.h>
#include <sys/random.h>
#include <utility>

namespace pgbalancer {

namespace {

using Mac = CHandle<EVP_MAC, EVP_MAC_free>;
using MacContext = CHandle<EVP_MAC_CTX, EVP_MAC_CTX_free>;
using DigestContext = CHandle<EVP_MD_CTX, EVP_MD_CTX_free>;

const unsigned char *raw(std::string_view text) { return reinterpret_cast<const unsigned char *>(text.data()); }

void require(bool ok) {
    if (!ok) {
        abort();
    }
}

constexpr size_t kMaxPreparedBytes = 1024;

// Returns libidn's SASLprep profile without normalisation, because PostgreSQL checks the characters before that step.
std::array<Stringprep_profile, 32> mapping_and_checks() {
    std::array<Stringprep_profile, 32> out{}; // ends with a zero operation
    size_t used = 0;
    for (const Stringprep_profile *step = stringprep_saslprep; step->operation != 0 && used < out.size() - 1; step++) {
        if (step->operation != STRINGPREP_NFKC) {
            out[used++] = *step;
        }
    }
    return out;
}

void wipe_and_free(char *text) {
    wipe(text, strlen(text));
    free(text);
}

// Removes a double-quoted text from the start of `line`, and returns it without the quotes.
std::optional<SecretText> take_quoted(std::string_view &line) {
    if (!line.starts_with('"')) {
        return std::nullopt;
    }
    line.remove_prefix(1);
    SecretText text;
    for (;;) {
        const size_t quote = line.find('"');
        if (quote == std::string_view::npos) {
            return std::nullopt;
        }
        const bool doubled = line.substr(quote + 1).starts_with('"');
        text.append(line.substr(0, quote + (doubled ? 1 : 0)));
        line.remove_prefix(quote + (doubled ? 2 : 1));
        if (!doubled) {
            return text;
        }
    }
}

bool is_hash(std::string_view secret) {
    const auto read = parse_secret(secret);
    return !secret.starts_with("TEXT") && read && !std::holds_alternative<PlainSecret>(*read);
}

} // namespace

// ---- Secret values and digests ----

void wipe(void *data, size_t size) noexcept { OPENSSL_cleanse(data, size); }

Key operator^(const Key &a, const Key &b) {
    Key out;
    for (size_t i = 0; i < Key::kSize; i++) {
        out.bytes[i] = a.bytes[i] ^ b.bytes[i];
    }
    return out;
}

bool constant_time_equal(std::string_view a, std::string_view b) {
    return a.size() == b.size() && CRYPTO_memcmp(a.data(), b.data(), a.size()) == 0;
}

Key sha256(std::string_view data) {
    Key out;
    require(EVP_Digest(data.data(), data.size(), out.bytes.data(), nullptr, EVP_sha256(), nullptr) == 1);
    return out;
}

Key hmac_sha256(std::string_view key, std::initializer_list<std::string_view> parts) {
    // Fetch the algorithm only once, because fetching it takes longer than computing an HMAC.
    static const MacContext plain = [] {
        const Mac mac(EVP_MAC_fetch(nullptr, "HMAC", nullptr));
        require(mac != nullptr);
        MacContext context(EVP_MAC_CTX_new(mac.get()));
        char digest[] = "SHA256";
        const OSSL_PARAM params[] = {OSSL_PARAM_construct_utf8_string("digest", digest, 0), OSSL_PARAM_construct_end()};
        require(context != nullptr && EVP_MAC_CTX_set_params(context.get(), params) == 1);
        return context;
    }();
    const MacContext context(EVP_MAC_CTX_dup(plain.get()));
    require(context != nullptr && EVP_MAC_init(context.get(), raw(key), key.size(), nullptr) == 1);
    for (const std::string_view part : parts) {
        require(EVP_MAC_update(context.get(), raw(part), part.size()) == 1);
    }
    Key out;
    size_t written = 0;
    require(EVP_MAC_final(context.get(), out.bytes.data(), &written, out.bytes.size()) == 1 && written == Key::kSize);
    return out;
}

Key pbkdf2_sha256(std::string_view password, std::string_view salt, int iterations) {
    require(password.size() <= INT_MAX && salt.size() <= INT_MAX);
    Key out;
    require(PKCS5_PBKDF2_HMAC(password.data(), static_cast<int>(password.size()), raw(salt),
                              static_cast<int>(salt.size()), iterations, EVP_sha256(), Key::kSize,
                              out.bytes.data()) == 1);
    return out;
}

std::optional<SecretText> md5_hex(std::string_view first, std::string_view second) {
    const DigestContext context(EVP_MD_CTX_new());
    require(context != nullptr);
    std::array<unsigned char, 16> digest{};
    if (EVP_DigestInit_ex(context.get(), EVP_md5(), nullptr) != 1 ||
        EVP_DigestUpdate(context.get(), first.data(), first.size()) != 1 ||
        EVP_DigestUpdate(context.get(), second.data(), second.size()) != 1 ||
        EVP_DigestFinal_ex(context.get(), digest.data(), nullptr) != 1) {
        return std::nullopt;
    }
    std::array<char, 32> hex{};
    for (size_t i = 0; i < digest.size(); i++) {
        hex[2 * i] = "0123456789abcdef"[digest[i] >> 4];
        hex[2 * i + 1] = "0123456789abcdef"[digest[i] & 15];
    }
    SecretText out({hex.data(), hex.size()});
    wipe(digest.data(), digest.size());
    wipe(hex.data(), hex.size());
    return out;
}

std::string base64_encode(std::string_view data) {
    require(data.size() <= INT_MAX / 2);
    std::string out((data.size() + 2) / 3 * 4 + 1, '\0'); // EVP_EncodeBlock ends with a NUL
    const int n =
        EVP_EncodeBlock(reinterpret_cast<unsigned char *>(out.data()), raw(data), static_cast<int>(data.size()));
    out.resize(static_cast<size_t>(n));
    return out;
}

std::optional<std::string> base64_decode(std::string_view text) {
    if (text.size() % 4 != 0 || text.size() > INT_MAX) {
        return std::nullopt;
    }
    std::string out(text.size() / 4 * 3, '\0');
    const int n =
        EVP_DecodeBlock(reinterpret_cast<unsigned char *>(out.data()), raw(text), static_cast<int>(text.size()));
    if (n < 0) {
        return std::nullopt;
    }
    // EVP_DecodeBlock counts the padding as bytes.
    const size_t padding = text.ends_with("==") ? 2 : text.ends_with('=') ? 1 : 0;
    out.resize(static_cast<size_t>(n) < padding ? 0 : static_cast<size_t>(n) - padding);
    // EVP_DecodeBlock also skips blanks and ignores stray bits, so accept only input that re-encodes to the same text.
    std::string again = base64_encode(out);
    const bool canonical = again == text;
    wipe(again.data(), again.size());
    if (!canonical) {
        wipe(out.data(), out.size());
        return std::nullopt;
    }
    return out;
}

std::optional<Key> base64_decode_key(std::string_view text) {
    std::optional<std::string> bytes = base64_decode(text);
    if (!bytes) {
        return std::nullopt;
    }
    std::optional<Key> key;
    if (bytes->size() == Key::kSize) {
        memcpy(key.emplace().bytes.data(), bytes->data(), Key::kSize);
    }
    wipe(bytes->data(), bytes->size());
    return key;
}

// ---- Random bytes ----

void random_bytes(std::span<unsigned char> out) {
    while (!out.empty()) {
        const ssize_t n = getrandom(out.data(), out.size(), 0);
        require(n >= 0 || errno == EINTR);
        out = out.subspan(n < 0 ? 0 : static_cast<size_t>(n));
    }
}

uint32_t random_u32() { return static_cast<uint32_t>(random_u64()); }

uint64_t random_u64() {
    uint64_t v = 0;
    random_bytes({reinterpret_cast<unsigned char *>(&v), sizeof v});
    return v;
}

// ---- A user's secret in pool_passwd ----

namespace {

constexpr std::string_view kVerifierPrefix = "SCRAM-SHA-256$";

bool lower_hex(std::string_view text) { return text.find_first_not_of("0123456789abcdef") == std::string_view::npos; }

// Returns true for "md5" followed by too many hexadecimal digits for a chosen password. Such a text is a hash, perhaps
// with a typo or with trailing text.
bool seems_md5(std::string_view text) {
    constexpr size_t kPrefix = 3;
    constexpr size_t kLeastDigits = 24;
    return text.size() >= kPrefix + kLeastDigits && equals_ignoring_case(text.substr(0, kPrefix), "md5") &&
           lower_hex(lower_case(text.substr(kPrefix, kLeastDigits)));
}

// Removes and returns the text before `separator`. Returns nullopt if there is no separator.
std::optional<std::string_view> take_field(std::string_view &text, char separator) {
    const size_t at = text.find(separator);
    if (at == std::string_view::npos) {
        return std::nullopt;
    }
    const std::string_view head = text.substr(0, at);
    text.remove_prefix(at + 1);
    return head;
}

Result<Secret> parse_verifier(std::string_view rest) {
    const Error malformed{"malformed SCRAM-SHA-256 verifier: expected "
                          "SCRAM-SHA-256$<iterations>:<salt>$<StoredKey>:<ServerKey> (write TEXT before a clear-text "
                          "password that begins like one)"};
    const auto iterations = take_field(rest, ':');
    const auto salt = take_field(rest, '$');
    const auto stored = take_field(rest, ':');
    if (!iterations || !salt || !stored) {
        return malformed;
    }
    ScramVerifier verifier;
    const char *end = iterations->data() + iterations->size();
    const auto [parsed, code] = std::from_chars(iterations->data(), end, verifier.iterations);
    if (code == std::errc::result_out_of_range || (code == std::errc() && verifier.iterations > kMaxScramIterations)) {
        return make_error("SCRAM-SHA-256 verifier with more than {} iterations", kMaxScramIterations);
    }
    const auto salt_bytes = base64_decode(*salt);
    const auto stored_key = base64_decode_key(*stored);
    const auto server_key = base64_decode_key(rest);
    if (code != std::errc() || parsed != end || verifier.iterations < 1 || !salt_bytes || salt_bytes->empty() ||
        salt_bytes->size() > kMaxScramSaltBytes || !stored_key || !server_key) {
        return malformed;
    }
    verifier.salt = *salt_bytes;
    verifier.stored_key = *stored_key;
    verifier.server_key = *server_key;
    return Secret(verifier);
}

Result<Secret> plain_secret(std::string_view password) {
    if (password.empty()) {
        return Error{"empty password"};
    }
    return Secret(PlainSecret{SecretText(password)});
}

} // namespace

Result<Secret> parse_secret(std::string_view text) {
    if (text.starts_with("TEXT")) {
        return plain_secret(text.substr(4));
    }
    if (equals_ignoring_case(text.substr(0, kVerifierPrefix.size()), kVerifierPrefix)) {
        return parse_verifier(text.starts_with(kVerifierPrefix) ? text.substr(kVerifierPrefix.size()) : "");
    }
    if (text.starts_with("AES")) {
        return Error{"AES-encrypted passwords are not supported: use a SCRAM-SHA-256 verifier (write TEXT before a "
                     "clear-text password that begins with AES)"};
    }
    const bool has_its_size = text.starts_with("md5") && text.size() == 3 + 32;
    if (has_its_size && lower_hex(text.substr(3))) {
        return Secret(Md5Secret{SecretText(text.substr(3))});
    }
    if (has_its_size || seems_md5(text)) {
        return Error{"malformed md5 hash: expected 32 lower-case hexadecimal digits (write TEXT before a clear-text "
                     "password that begins with md5)"};
    }
    return plain_secret(text);
}

std::string format_verifier(const ScramVerifier &verifier) {
    return fmt::format("{}{}:{}${}:{}", kVerifierPrefix, verifier.iterations, base64_encode(verifier.salt),
                       base64_encode(verifier.stored_key.view()), base64_encode(verifier.server_key.view()));
}

SecretText format_secret(const Secret &secret) {
    if (const auto *verifier = std::get_if<ScramVerifier>(&secret)) {
        return SecretText(format_verifier(*verifier));
    }
    const auto *md5 = std::get_if<Md5Secret>(&secret);
    SecretText text(md5 != nullptr ? "md5" : "TEXT");
    text.append(md5 != nullptr ? md5->hex.view() : std::get<PlainSecret>(secret).password.view());
    return text;
}

// ---- SCRAM-SHA-256 ----

ScramKeys derive_scram_keys(std::string_view password, std::string_view salt, int iterations) {
    const SecretText prepared = saslprep(password);
    const Key salted = pbkdf2_sha256(prepared.view(), salt, iterations);
    ScramKeys keys;
    keys.client_key = hmac_sha256(salted.view(), {"Client Key"});
    keys.stored_key = sha256(keys.client_key.view());
    keys.server_key = hmac_sha256(salted.view(), {"Server Key"});
    return keys;
}

ScramVerifier verifier_of(const ScramKeys &keys, std::string salt, int iterations) {
    return {.iterations = iterations,
            .salt = std::move(salt),
            .stored_key = keys.stored_key,
            .server_key = keys.server_key};
}

ScramVerifier new_verifier(std::string_view password) {
    std::array<unsigned char, kScramSaltBytes> bytes{};
    random_bytes(bytes);
    std::string salt(bytes.begin(), bytes.end());
    const ScramKeys keys = derive_scram_keys(password, salt, kDefaultScramIterations);
    return verifier_of(keys, std::move(salt), kDefaultScramIterations);
}

SecretText saslprep(std::string_view password) {
    const bool ascii = std::all_of(password.begin(), password.end(), [](char c) { return (c & 0x80) == 0; });
    if (ascii || password.size() > kMaxPreparedBytes || password.contains('\0')) {
        return SecretText(password);
    }
    // In place: mapping never makes a text longer, but libidn wants room for the NUL.
    std::vector<char, WipingAllocator<char>> mapped(password.begin(), password.end());
    mapped.resize(password.size() + 8);
    const auto profile = mapping_and_checks();
    if (stringprep(mapped.data(), mapped.size(), STRINGPREP_NO_UNASSIGNED, profile.data()) != STRINGPREP_OK ||
        mapped.front() == '\0') {
        return SecretText(password);
    }
    const CHandle<char, wipe_and_free> normalised(stringprep_utf8_nfkc_normalize(mapped.data(), -1));
    return SecretText(normalised == nullptr ? password : std::string_view(normalised.get()));
}

// ---- Other programs' password files ----

std::optional<UserlistEntry> parse_userlist_line(std::string_view line) {
    line = trimmed(line);
    const auto user = take_quoted(line);
    if (!user || line.empty() || !is_space(line.front())) {
        return std::nullopt;
    }
    line = trimmed(line);
    auto secret = take_quoted(line);
    if (!secret) {
        return std::nullopt;
    }
    if (!secret->empty() && !is_hash(secret->view())) {
        SecretText plain("TEXT");
        plain.append(secret->view());
        secret = std::move(plain);
    }
    return UserlistEntry{.user = std::string(user->view()), .secret = std::move(*secret)};
}

bool is_userlist_comment(std::string_view line) {
    line = trimmed(line);
    return line.empty() || line.starts_with(';') || line.starts_with('#');
}

bool is_userlist(std::string_view text) {
    while (!text.empty()) {
        const std::string_view line = take_until(text, '\n');
        if (!is_userlist_comment(line)) {
            return parse_userlist_line(line).has_value();
        }
    }
    return false;
}

bool is_pgpass_line(std::string_view line) {
    take_until(line, ':');
    const std::string_view port = take_until(line, ':');
    return (port == "*" || parse_number<uint16_t>(port)) && std::ranges::count(line, ':') >= 2;
}

// ---- Masking passwords in other text, before it is logged or returned ----

bool contains_password(std::string_view text) {
    constexpr std::array<std::string_view, 4> kAssignments{"password=", "passwd=", "secret=", "secrets="};
    std::string packed = lower_case(text);
    std::erase_if(packed, is_space);
    return has_url_with_password(text) ||
           std::ranges::any_of(kAssignments, [&packed](auto word) { return packed.contains(word); });
}

// Returns true if the text contains a URL of the form scheme://user:password@host.
bool has_url_with_password(std::string_view text) {
    constexpr std::string_view kAfterScheme = "://";
    for (size_t at = 0; (at = text.find(kAfterScheme)) != std::string_view::npos;) {
        text.remove_prefix(at + kAfterScheme.size());
        const std::string_view authority = text.substr(0, text.find_first_of("/ "));
        const size_t end_of_user = authority.rfind('@');
        if (end_of_user != std::string_view::npos && authority.find(':') < end_of_user) {
            return true;
        }
    }
    return false;
}

} // namespace pgbalancer
