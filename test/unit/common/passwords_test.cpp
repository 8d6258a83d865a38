// Digests against published vectors, strict base64, the formats of pool_passwd, and SASLprep.
#include "common/passwords.h"

#include "unit/test.h"

using namespace pgbalancer;

std::string hex(std::string_view bytes) {
    std::string out;
    for (const char c : bytes) {
        out += "0123456789abcdef"[static_cast<unsigned char>(c) >> 4];
        out += "0123456789abcdef"[c & 15];
    }
    return out;
}

// FIPS 180-2; RFC 4231 test case 2; RFC 7914 section 11 (its first 32 bytes)
TEST(digests_agree_with_the_standards) {
    const std::string sha = hex(sha256("abc").view());
    const std::string whole = hex(hmac_sha256("Jefe", {"what do ya want for nothing?"}).view());
    const std::string parts = hex(hmac_sha256("Jefe", {"what do ya ", "", "want for nothing?"}).view());
    const std::string derived = hex(pbkdf2_sha256("Password", "NaCl", 80000).view());
    assert_string_equal(sha.c_str(), "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad");
    assert_string_equal(whole.c_str(), "5bdcc146bf60754e6a042426089575c75a003f089d2739839dec58b964ec3843");
    assert_string_equal(parts.c_str(), whole.c_str());
    assert_string_equal(derived.c_str(), "4ddcd8f60b98be21830cee5ef22701f9641a4418d04c0414aeff08876b34ab56");
}

// RFC 1321 section A.5
TEST(md5_agrees_with_the_standard) {
    const auto together = md5_hex("message digest", "");
    const auto parts = md5_hex("message ", "digest");
    const std::string first(together ? together->view() : "");
    const std::string second(parts ? parts->view() : "");
    assert_string_equal(first.c_str(), "f96b697d7cb7938d525a2f31aaf161d0");
    assert_string_equal(second.c_str(), first.c_str());
}

// RFC 4648 section 10
TEST(base64_round_trips) {
    const std::pair<std::string, std::string> cases[] = {{"", ""},
                                                         {"f", "Zg=="},
                                                         {"fo", "Zm8="},
                                                         {"foo", "Zm9v"},
                                                         {"foob", "Zm9vYg=="},
                                                         {"fooba", "Zm9vYmE="},
                                                         {"foobar", "Zm9vYmFy"},
                                                         {std::string("\0\xff\0", 3), "AP8A"}};
    for (const auto &[bytes, text] : cases) {
        const std::string encoded = base64_encode(bytes);
        const auto decoded = base64_decode(text);
        assert_string_equal(encoded.c_str(), text.c_str());
        assert_true(decoded.has_value());
        assert_true(*decoded == bytes);
    }
}

TEST(base64_decoding_is_strict) {
    const std::string_view cases[] = {
        "Z",    "Zg",    "Zg=",  "Zg= ",     "Zg==\n", " Zg==",    "Zh==",     "Zm9=", "====",   "=Zg=",
        "Z===", "Zm9v=", "Zm-_", "Zg==Zg==", "Zm9\0",  "\n\n\n\n", "Zm9v    ", "!!!!", "Zm\xff="};
    for (const std::string_view text : cases) {
        const bool accepted = base64_decode(text).has_value();
        if (accepted) {
            print_error("accepted: \"%.*s\"\n", static_cast<int>(text.size()), text.data());
        }
        assert_false(accepted);
    }
    const bool nul = base64_decode(std::string_view("Zm9\0", 4)).has_value();
    const bool short_key = base64_decode_key(base64_encode(std::string(31, 'k'))).has_value();
    const bool key = base64_decode_key(base64_encode(std::string(32, 'k'))).has_value();
    const bool long_key = base64_decode_key(base64_encode(std::string(33, 'k'))).has_value();
    assert_false(nul);
    assert_false(short_key);
    assert_true(key);
    assert_false(long_key);
}

TEST(comparison_looks_at_every_byte) {
    const std::string a(32, 'a');
    bool all_seen = true;
    for (size_t i = 0; i < a.size(); i++) {
        std::string b = a;
        b[i] ^= 1;
        all_seen = all_seen && !constant_time_equal(a, b);
    }
    const bool same = constant_time_equal(a, std::string(32, 'a'));
    const bool prefix = constant_time_equal(a, std::string(31, 'a'));
    const bool empty = constant_time_equal("", "");
    assert_true(all_seen);
    assert_true(same);
    assert_false(prefix);
    assert_true(empty);
}

// Made by PostgreSQL 15: CREATE ROLE ... PASSWORD 'pencil'.
constexpr char kVerifier[] = "SCRAM-SHA-256$4096:zUxLsUmyUEMeNnvEEVyX4g==$3C41uxn3LelLOQEhNS9s+qCtZAdhMO04w9fp2F2Ye6w=:"
                             "X7KZejE2SRdnzqx4vv4t03t0Mg63AF9WViWeOOEDl10=";

// "plain <password>", "md5 <digits>", "scram <notation>" or "error <message>"
std::string shown(std::string_view text) {
    const Result<Secret> secret = parse_secret(text);
    if (!secret) {
        return "error " + secret.error().message;
    }
    if (const auto *plain = std::get_if<PlainSecret>(&*secret)) {
        return "plain " + std::string(plain->password.view());
    }
    if (const auto *md5 = std::get_if<Md5Secret>(&*secret)) {
        return "md5 " + std::string(md5->hex.view());
    }
    return "scram " + format_verifier(std::get<ScramVerifier>(*secret));
}

TEST(secret_formats_are_recognized) {
    const std::pair<std::string_view, std::string> cases[] = {
        {"pencil", "plain pencil"},
        {"TEXTpencil", "plain pencil"},
        {"TEXTTEXT", "plain TEXT"},
        {"TEXTmd538f591e5ee08fc954ca8f09e3078a243", "plain md538f591e5ee08fc954ca8f09e3078a243"},
        {"TEXTAESxyz", "plain AESxyz"},
        {"TEXTSCRAM-SHA-256$", "plain SCRAM-SHA-256$"},
        {"with space: and colon", "plain with space: and colon"},
        {"md5sum", "plain md5sum"},
        {"md538f591e5ee08fc954ca8f09e3078a243", "md5 38f591e5ee08fc954ca8f09e3078a243"},
        {kVerifier, std::string("scram ") + kVerifier},
    };
    for (const auto &[text, expected] : cases) {
        const std::string got = shown(text);
        assert_string_equal(got.c_str(), expected.c_str());
    }
}

TEST(malformed_secrets_are_refused) {
    const std::string salt_and_keys = std::string(kVerifier).substr(sizeof "SCRAM-SHA-256$4096" - 1);
    const std::string too_long_salt = base64_encode(std::string(kMaxScramSaltBytes + 1, 's'));
    const std::pair<std::string, std::string> cases[] = {
        {"", "error empty password"},
        {"TEXT", "error empty password"},
        {"AES4kfjw==", "error AES-encrypted passwords are not supported"},
        {"md538F591E5EE08FC954CA8F09E3078A243", "error malformed md5 hash"},
        {"MD538f591e5ee08fc954ca8f09e3078a243", "error malformed md5 hash"},
        {"md538f591e5ee08fc954ca8f09e3078a24", "error malformed md5 hash"},
        {"scram-sha-256$4096" + salt_and_keys, "error malformed SCRAM-SHA-256 verifier"},
        {"md538f591e5ee08fc954ca8f09e3078a24g", "error malformed md5 hash"},
        {"SCRAM-SHA-256$0" + salt_and_keys, "error malformed SCRAM-SHA-256 verifier"},
        {"SCRAM-SHA-256$-1" + salt_and_keys, "error malformed SCRAM-SHA-256 verifier"},
        {"SCRAM-SHA-256$ 4096" + salt_and_keys, "error malformed SCRAM-SHA-256 verifier"},
        {"SCRAM-SHA-256$4096x" + salt_and_keys, "error malformed SCRAM-SHA-256 verifier"},
        {"SCRAM-SHA-256$" + salt_and_keys, "error malformed SCRAM-SHA-256 verifier"},
        {"SCRAM-SHA-256$1000001" + salt_and_keys, "error SCRAM-SHA-256 verifier with more than 1000000 iterations"},
        {"SCRAM-SHA-256$99999999999" + salt_and_keys, "error SCRAM-SHA-256 verifier with more than 1000000 iterations"},
        {"SCRAM-SHA-256$4096:" + too_long_salt + std::string(kVerifier).substr(43),
         "error malformed SCRAM-SHA-256 verifier"},
        {std::string(kVerifier) + "x", "error malformed SCRAM-SHA-256 verifier"},
        {std::string(kVerifier) + ":", "error malformed SCRAM-SHA-256 verifier"},
    };
    for (const auto &[text, expected] : cases) {
        const std::string got = shown(text);
        assert_true(got.starts_with(expected));
    }
}

// Every beginning of a verifier is an error, and no error quotes what it was given.
TEST(a_truncated_verifier_is_refused_without_quoting_it) {
    const std::string_view verifier = kVerifier;
    size_t refused = 0;
    size_t quoted = 0;
    for (size_t size = sizeof "SCRAM-SHA-256$" - 1; size < verifier.size(); size++) {
        const std::string got = shown(verifier.substr(0, size));
        refused += got.starts_with("error ") ? 1 : 0;
        quoted += got.contains("zUxL") || got.contains("3C41") ? 1 : 0;
    }
    assert_int_equal(refused, verifier.size() - (sizeof "SCRAM-SHA-256$" - 1));
    assert_int_equal(quoted, 0);
}

TEST(passwords_are_prepared_as_postgresql_does) {
    const std::pair<std::string, std::string> cases[] = {
        {"", ""},
        {"pencil", "pencil"},
        {"with\tcontrol\x7f", "with\tcontrol\x7f"}, // ASCII is not looked at
        {"I\xc2\xadX", "IX"},                       // RFC 4013: a soft hyphen goes
        {"\xc2\xaa", "a"},                          // RFC 4013: compatibility forms
        {"\xe2\x85\xa8", "IX"},                     // RFC 4013: ROMAN NUMERAL NINE
        {"e\xcc\x81", "\xc3\xa9"},                  // composed
        {"a\xc2\xa0\x62", "a b"},                   // a no-break space is a space
        {"a\xe3\x80\x80\x62", "a b"},               // so is an ideographic one
        {"\xc2\xad", "\xc2\xad"},                   // nothing would be left
        {"\xc2\x85", "\xc2\x85"},                   // prohibited: a control character
        {"\xd8\xa7\x31", "\xd8\xa7\x31"},           // prohibited: right-to-left, then a digit
        {"a\xef\xb9\xb0\x62", "a\xef\xb9\xb0\x62"}, // checked before normalising
        {"a\xe2\x84\xb5\x62", "a\xd7\x90\x62"},     // and not after it
        {"a\xe2\x85\xa8\xff", "a\xe2\x85\xa8\xff"}, // not UTF-8
        {"\xe2\x85", "\xe2\x85"},                   // cut off
        {"\xf0\x9f\x98\x80", "\xf0\x9f\x98\x80"},   // unassigned in Unicode 3.2
        {std::string("\xe2\x85\xa8\0x", 5), std::string("\xe2\x85\xa8\0x", 5)},
    };
    for (const auto &[password, expected] : cases) {
        const std::string got(saslprep(password).view());
        assert_int_equal(got.size(), expected.size());
        assert_memory_equal(got.data(), expected.data(), expected.size());
    }
}

TEST(long_passwords_are_not_normalised) {
    std::string longest; // 1024 bytes
    for (int i = 0; i < 512; i++) {
        longest += "\xc2\xaa";
    }
    const std::string prepared(saslprep(longest).view());
    const std::string too_long(saslprep(longest + "x").view());
    assert_true(prepared == std::string(512, 'a'));
    assert_true(too_long == longest + "x");
}
