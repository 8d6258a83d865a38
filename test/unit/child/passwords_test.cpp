// pool_passwd, the md5 and clear-text exchanges, the cache of SCRAM keys, and the choice of an exchange.
#include "child/login/passwords.h"

#include <arpa/inet.h>
#include <cstdlib>
#include <fcntl.h>
#include <netinet/in.h>
#include <sys/stat.h>
#include <sys/un.h>
#include <unistd.h>

#include "unit/test.h"

using namespace pgbalancer;

// All made by PostgreSQL 15 for role "md5_u" or by any role with the password "pencil".
constexpr char kMd5[] = "md538f591e5ee08fc954ca8f09e3078a243";
constexpr char kVerifier[] = "SCRAM-SHA-256$4096:zUxLsUmyUEMeNnvEEVyX4g==$3C41uxn3LelLOQEhNS9s+qCtZAdhMO04w9fp2F2Ye6w=:"
                             "X7KZejE2SRdnzqx4vv4t03t0Mg63AF9WViWeOOEDl10=";
constexpr char kPlain[] = "TEXTpencil";

std::string joined(const std::vector<std::string> &lines) {
    std::string out;
    for (const std::string &line : lines) {
        out += line + "\n";
    }
    return out;
}

// "plain <password>", "md5", "scram" or "nobody"
std::string entry(const PasswordFile &file, std::string_view user) {
    const Secret *secret = file.find(user);
    if (secret == nullptr) {
        return "nobody";
    }
    if (const auto *plain = std::get_if<PlainSecret>(secret)) {
        return "plain " + std::string(plain->password.view());
    }
    return std::holds_alternative<Md5Secret>(*secret) ? "md5" : "scram";
}

TEST(entries_are_read) {
    const std::string text =
        std::string("# users\n\nplain:TEXTpencil\r\nbare:a:b#c \nmd5:md538f591e5ee08fc954ca8f09e3078a243\n"
                    "caf\xc3\xa9 user:TEXT\xc3\xa9\nscram:") +
        kVerifier; // no line end
    FileProblems problems;
    const auto file = PasswordFile::parse(text, "f", problems);
    const std::pair<std::string_view, std::string> cases[] = {
        {"plain", "plain pencil"},
        {"bare", "plain a:b#c "},
        {"md5", "md5"},
        {"caf\xc3\xa9 user", "plain \xc3\xa9"},
        {"scram", "scram"},
        {"# users", "nobody"},
        {"Plain", "nobody"},
        {"", "nobody"},
    };
    assert_true(file.has_value());
    assert_int_equal(file->size(), 5);
    assert_true(problems.errors.empty());
    for (const auto &[user, expected] : cases) {
        assert_string_equal(entry(*file, user).c_str(), expected.c_str());
    }
}

TEST(probable_mistakes_cause_a_warning) {
    constexpr std::string_view kHash = "md538f591e5ee08fc954ca8f09e3078a243";
    const struct {
        std::string line;
        const char *entry;
        const char *warning;
    } cases[] = {
        {"a:" + std::string(kHash) + " ", "md5", ""},
        {"\xc2\xa0# old\na:" + std::string(kHash) + "\xc2\xa0", "md5", ""},
        {"a:TEXTx\xe4", "plain x\xe4", "f:1: user \"a\": this line is not valid UTF-8; save the file as UTF-8\n"},
        {" a:TEXTx", "nobody",
         "f:1: user \" a\": the user name begins or ends with a space, which counts as part of the name\n"},
        {"a:TEXTx ", "plain x ",
         "f:1: user \"a\": the password begins or ends with a space, which counts as part of the password\n"},
        {"a:TEXTx # shop", "plain x # shop",
         "f:1: user \"a\": the text after # counts as part of the password; put comments on separate lines\n"},
        {"a:Textx", "plain Textx",
         "f:1: user \"a\": \"Text\" counts as part of the password; write the prefix TEXT in capitals\n"},
        {"  # old\n \na:TEXTx", "plain x", ""},
        {"; pgbouncer's\n\"a\" \"TEXT \"\"x\"", "plain TEXT \"x", ""},
        {"\"a\"\t\"" + std::string(kHash) + "\" more", "md5", ""},
        {"\"a\" \"\"", "nobody",
         "f:1: user \"a\": the password is empty, so this user cannot log in with a password\n"},
        {"\"\" \"x\"\n\"a\" \"y\"", "plain y", "f:1: user \"\": the user name is empty, so this line is ignored\n"},
        {"\"\" \"\"\n\"\" \"\"\n\"a\" \"y\"", "plain y",
         "f:1: user \"\": the user name is empty, so this line is ignored\n"
         "f:2: user \"\": the user name is empty, so this line is ignored\n"},
    };
    for (const auto &c : cases) {
        FileProblems problems;
        const auto file = PasswordFile::parse(c.line, "f", problems);
        const std::string got = file ? entry(*file, "a") : "(errors)", warnings = joined(problems.warnings);
        assert_string_equal(got.c_str(), c.entry);
        assert_string_equal(warnings.c_str(), c.warning);
    }
}

TEST(a_userlist_with_a_line_of_another_form_is_refused) {
    FileProblems problems;
    const bool is_read = PasswordFile::parse("\"a\" \"hush\"\nb:TEXThush\n", "f", problems).has_value();
    const std::string errors = joined(problems.errors);
    assert_false(is_read);
    assert_string_equal(errors.c_str(), "f:2: expected \"user\" \"secret\", as in the other lines\n");
}

TEST(all_errors_are_reported_without_secrets) {
    constexpr char kText[] = "ok:TEXThush\n"
                             "hush\n"
                             ":hush\n"
                             "empty:\n"
                             "aes:AEShush\n"
                             "ok:hush2\n"
                             "bad:SCRAM-SHA-256$hush\n"
                             "nul:hu\0sh\n";
    FileProblems problems;
    const auto file = PasswordFile::parse({kText, sizeof kText - 1}, "pool_passwd", problems);
    const std::string errors = joined(problems.errors);
    assert_false(file.has_value());
    assert_string_equal(errors.c_str(),
                        "pool_passwd:2: expected user:secret\n"
                        "pool_passwd:3: expected user:secret\n"
                        "pool_passwd:4: user \"empty\": empty password\n"
                        "pool_passwd:5: user \"aes\": AES-encrypted passwords are not supported: use a SCRAM-SHA-256 "
                        "verifier (write TEXT before a clear-text password that begins with AES)\n"
                        "pool_passwd:6: user \"ok\" is already listed on line 1\n"
                        "pool_passwd:7: user \"bad\": malformed SCRAM-SHA-256 verifier: expected "
                        "SCRAM-SHA-256$<iterations>:<salt>$<StoredKey>:<ServerKey> (write TEXT before a clear-text "
                        "password that begins like one)\n"
                        "pool_passwd:8: expected user:secret\n");
    assert_true(!errors.contains("hush"));
}

TEST(a_file_cut_anywhere_never_gives_a_wrong_secret) {
    const std::string text = std::string("a:TEXTpencil\nscram:") + kVerifier + "\n";
    size_t wrong = 0;
    for (size_t size = 0; size <= text.size(); size++) {
        FileProblems problems;
        const auto file = PasswordFile::parse(std::string_view(text).substr(0, size), "f", problems);
        wrong += file.has_value() == problems.errors.empty() ? 0 : 1;
        if (file) {
            const std::string scram = entry(*file, "scram");
            // A verifier that lost its end may not become something else, short of losing its prefix.
            const bool whole_prefix = size > text.find('$');
            wrong += scram == (size >= text.size() - 1 ? "scram" : "nobody") || !whole_prefix ? 0 : 1;
        }
    }
    assert_int_equal(wrong, 0);
}

struct TemporaryFile {
    std::string path;
    TemporaryFile(std::string_view text, mode_t mode) {
        char name[] = "/tmp/pgbalancer_passwd_XXXXXX";
        const int fd = mkstemp(name);
        path = name;
        if (fd < 0 || write(fd, text.data(), text.size()) != static_cast<ssize_t>(text.size()) ||
            fchmod(fd, mode) != 0) {
            abort();
        }
        close(fd);
    }
    ~TemporaryFile() { unlink(path.c_str()); }
};

TEST(a_readable_file_is_warned_about) {
    for (const mode_t mode : {0600, 0400, 0640, 0604, 0620, 0644}) {
        FileProblems problems;
        const TemporaryFile on_disk("a:TEXTpencil\n", mode);
        const auto file = PasswordFile::load(on_disk.path, problems);
        const std::string warnings = joined(problems.warnings);
        const bool root = geteuid() == 0; // whose group may be made for who is to read it
        const std::string expected =
            (mode & (root ? 037 : 077)) == 0
                ? ""
                : on_disk.path + ": password file has group or world access; set its mode to 0600\n";
        assert_true(file.has_value());
        assert_int_equal(file->size(), 1);
        assert_string_equal(warnings.c_str(), expected.c_str());
    }
}

TEST(a_byte_order_mark_is_skipped) {
    FileProblems problems;
    const TemporaryFile on_disk("\xef\xbb\xbf"
                                "a:TEXTpencil\nb:TEXTpencil\n",
                                0600);
    const auto file = PasswordFile::load(on_disk.path, problems);
    assert_true(file && file->find("a") != nullptr && file->size() == 2);
}

TEST(only_a_regular_file_is_read) {
    char directory[] = "/tmp/pgbalancer_passwd_XXXXXX";
    const bool made = mkdtemp(directory) != nullptr;
    const std::string fifo = std::string(directory) + "/fifo";
    const bool fifo_made = mkfifo(fifo.c_str(), 0600) == 0;
    FileProblems problems;
    const bool missing = PasswordFile::load(std::string(directory) + "/missing", problems).has_value();
    const bool read_directory = PasswordFile::load(directory, problems).has_value();
    const bool read_fifo = PasswordFile::load(fifo, problems).has_value();
    unlink(fifo.c_str());
    rmdir(directory);
    const std::string expected = std::string(directory) + "/missing: No such file or directory\n" + directory +
                                 ": not a regular file\n" + fifo + ": not a regular file\n";
    const std::string errors = joined(problems.errors);
    assert_true(made && fifo_made);
    assert_false(missing || read_directory || read_fifo);
    assert_string_equal(errors.c_str(), expected.c_str());
}

TEST(a_large_file_is_read_whole) {
    std::string text;
    for (int i = 0; i < 10000; i++) { // more than one read
        text += "user" + std::to_string(i) + ":TEXTsecret" + std::to_string(i) + "\n";
    }
    const TemporaryFile on_disk(text, 0600);
    FileProblems problems;
    const auto file = PasswordFile::load(on_disk.path, problems);
    const std::string last = file ? entry(*file, "user9999") : "";
    assert_true(file.has_value());
    assert_int_equal(file->size(), 10000);
    assert_string_equal(last.c_str(), "plain secret9999");
}

// ---- The md5 and clear-text exchanges ----

constexpr Md5Salt kSalt{0, 1, 0xFE, 0xFF};

std::string packet(std::string_view body) {
    const auto read = read_password_message(body);
    return read ? "<" + std::string(*read) + ">" : read.error().sqlstate + " " + read.error().message;
}

TEST(a_password_message_is_one_string) {
    const std::pair<std::string_view, const char *> cases[] = {
        {{"pencil\0", 7}, "<pencil>"},
        {{"\0", 1}, "28P01 empty password returned by client"},
        {{"", 0}, "08P01 invalid password packet size"},
        {{"pencil", 6}, "08P01 invalid password packet size"},
        {{"pencil\0x", 8}, "08P01 invalid password packet size"},
        {{"pencil\0\0", 8}, "08P01 invalid password packet size"},
        {{"\0\0", 2}, "08P01 invalid password packet size"},
    };
    for (const auto &[body, expected] : cases) {
        assert_string_equal(packet(body).c_str(), expected);
    }
}

TEST(clear_text_is_checked_against_every_kind) {
    KeyCache cache{Key()};
    for (const char *notation : {kMd5, kVerifier, kPlain}) {
        const Result<Secret> secret = parse_secret(notation);
        assert_true(password_matches(*secret, "md5_u", "pencil", cache));
        assert_false(password_matches(*secret, "md5_u", "pencil ", cache));
        assert_false(password_matches(*secret, "md5_u", "penci", cache));
        assert_false(password_matches(*secret, "md5_u", "", cache));
        assert_false(password_matches(*secret, "md5_u", notation, cache));
    }
}

TEST(clear_text_is_compared_after_saslprep) {
    KeyCache cache{Key()};
    const Result<Secret> plain = parse_secret("I\xc2\xadX e\xcc\x81");
    assert_true(password_matches(*plain, "u", "IX \xc3\xa9", cache));
}

TEST(md5_belongs_to_its_user) {
    KeyCache cache{Key()};
    const Result<Secret> md5 = parse_secret(kMd5);
    assert_false(password_matches(*md5, "someone", "pencil", cache));
}

TEST(md5_responses_agree_whatever_the_entry) {
    const Result<Secret> md5 = parse_secret(kMd5);
    const Result<Secret> plain = parse_secret(kPlain);
    const auto from_md5 = md5_response(*md5, "md5_u", kSalt);
    const auto from_plain = md5_response(*plain, "md5_u", kSalt);
    const auto from_verifier = md5_response(*parse_secret(kVerifier), "md5_u", kSalt);
    // md5("38f591e5ee08fc954ca8f09e3078a243" 00 01 fe ff), computed with md5sum
    const std::string expected = "md5690773c9d953fdbefa27f1ccb51c760f";
    const std::string first(from_md5->view());
    const std::string second(from_plain->view());
    assert_string_equal(first.c_str(), expected.c_str());
    assert_string_equal(second.c_str(), expected.c_str());
    assert_false(static_cast<bool>(from_verifier));
}

TEST(md5_responses_are_checked) {
    const Result<Secret> md5 = parse_secret(kMd5);
    const Result<Secret> plain = parse_secret(kPlain);
    const Result<Secret> verifier = parse_secret(kVerifier);
    const std::string right(md5_response(*plain, "md5_u", kSalt)->view());
    size_t wrong_accepted = 0;
    for (size_t size = 0; size < right.size(); size++) {
        wrong_accepted += md5_response_matches(*md5, "md5_u", kSalt, right.substr(0, size)) ? 1 : 0;
        std::string flipped = right;
        flipped[size] ^= 1;
        wrong_accepted += md5_response_matches(*md5, "md5_u", kSalt, flipped) ? 1 : 0;
    }
    assert_true(md5_response_matches(*md5, "md5_u", kSalt, right));
    assert_true(md5_response_matches(*plain, "md5_u", kSalt, right));
    assert_false(md5_response_matches(*verifier, "md5_u", kSalt, right));
    assert_false(md5_response_matches(*md5, "md5_u", Md5Salt{}, right));
    assert_false(md5_response_matches(*plain, "someone", kSalt, right));
    assert_false(md5_response_matches(*md5, "md5_u", kSalt, kMd5));
    assert_int_equal(wrong_accepted, 0);
}

// ---- The cache of SCRAM keys ----

// Cheap derivations: what is tested is the cache.
constexpr int kFew = 2;

Key key_of(char c) {
    Key key;
    key.bytes.fill(static_cast<unsigned char>(c));
    return key;
}

ScramVerifier verifier_from(const ScramKeys &keys, std::string salt) {
    return verifier_of(keys, std::move(salt), kFew);
}

// RFC 7677 section 3: user, pencil
TEST(keys_agree_with_the_rfc) {
    const auto salt = base64_decode("W22ZaJ0SNY7soEsUEjb6gQ==");
    const ScramKeys keys = derive_scram_keys("pencil", *salt, 4096);
    const std::string auth_message = "n=user,r=rOprNGfwEbeRWgbNEkqO,"
                                     "r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,"
                                     "s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096,"
                                     "c=biws,r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";
    const Key signature = hmac_sha256(keys.stored_key.view(), {auth_message});
    const std::string proof = base64_encode((keys.client_key ^ signature).view());
    const std::string server = base64_encode(hmac_sha256(keys.server_key.view(), {auth_message}).view());
    assert_string_equal(proof.c_str(), "dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=");
    assert_string_equal(server.c_str(), "6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=");
}

TEST(keys_are_cached_by_password_salt_and_iterations) {
    KeyCache cache(key_of('t'));
    const Key first = cache.keys("pencil", "salt", kFew).stored_key;
    const Key again = cache.keys("pencil", "salt", kFew).stored_key;
    assert_int_equal(cache.size(), 1);
    const Key other_password = cache.keys("pencils", "alt", kFew).stored_key; // the same bytes, split elsewhere
    const Key other_salt = cache.keys("pencil", "salz", kFew).stored_key;
    const Key other_count = cache.keys("pencil", "salt", kFew + 1).stored_key;
    assert_int_equal(cache.size(), 4);
    assert_true(constant_time_equal(first, again));
    assert_false(constant_time_equal(first, other_password));
    assert_false(constant_time_equal(first, other_salt));
    assert_false(constant_time_equal(first, other_count));
}

TEST(the_least_recently_used_key_is_evicted) {
    KeyCache cache(key_of('t'), 3);
    // A verifier's ClientKey stays or goes without being derived anew: it shows who was evicted.
    const ScramKeys keys = derive_scram_keys("pencil", "salt", kFew);
    const ScramVerifier verifier = verifier_from(keys, "salt");
    cache.remember_client_key(verifier, keys.client_key);
    cache.keys("a", "s", kFew);
    cache.keys("b", "s", kFew);
    assert_true(cache.client_key(verifier) != nullptr); // moves it to the front
    cache.keys("c", "s", kFew);                         // evicts a
    cache.keys("d", "s", kFew);                         // evicts b
    assert_true(cache.client_key(verifier) != nullptr);
    cache.keys("e", "s", kFew);
    cache.keys("f", "s", kFew);
    cache.keys("g", "s", kFew);
    assert_true(cache.client_key(verifier) == nullptr);
    assert_int_equal(cache.size(), 3);
}

TEST(salts_depend_only_on_the_user_and_the_shared_key) {
    const KeyCache one_worker(key_of('t'));
    const KeyCache another_worker(key_of('t'));
    const KeyCache another_tree(key_of('u'));
    const std::string alice = one_worker.salt_for("alice");
    assert_int_equal(alice.size(), kScramSaltBytes);
    assert_true(alice == another_worker.salt_for("alice"));
    assert_true(alice != one_worker.salt_for("bob"));
    assert_true(alice != another_tree.salt_for("alice"));
}

TEST(a_password_is_matched_and_only_the_right_one_is_kept) {
    KeyCache cache(key_of('t'));
    const ScramKeys keys = derive_scram_keys("pencil", "salt", kFew);
    const ScramVerifier verifier = verifier_from(keys, "salt");
    assert_false(cache.matches(verifier, "pen"));
    assert_int_equal(cache.size(), 0);
    assert_false(cache.client_key(verifier) != nullptr);
    assert_true(cache.matches(verifier, "pencil"));
    const size_t after_right = cache.size();
    assert_true(cache.matches(verifier, "pencil"));
    const Key *remembered = cache.client_key(verifier);
    assert_true(remembered != nullptr && constant_time_equal(*remembered, keys.client_key));
    // The password was changed: what is cached for the old verifier must not let it in.
    const ScramVerifier changed = verifier_from(derive_scram_keys("crayon", "salt", kFew), "salt");
    assert_false(cache.matches(changed, "pencil"));
    assert_int_equal(after_right, 2); // the keys and the ClientKey
}

// The worker has logged in to a server with the password, before pool_passwd got the server's verifier instead.
TEST(a_cached_password_also_gives_the_client_key) {
    KeyCache cache(key_of('t'));
    const ScramVerifier verifier = verifier_from(cache.keys("pencil", "salt", kFew), "salt");
    const bool right = cache.matches(verifier, "pencil");
    const bool has_key = cache.client_key(verifier) != nullptr;
    assert_true(right && has_key);
}

// An open session needs its user's key for each new server connection.
TEST(a_client_key_outlasts_the_logins_of_ten_thousand_users) {
    KeyCache cache(key_of('t'));
    const ScramKeys keys = derive_scram_keys("pencil", "salt", kFew);
    for (int user = 0; user <= 10000; user++) {
        cache.remember_client_key(verifier_from(keys, std::to_string(user)), keys.client_key);
    }
    assert_true(cache.client_key(verifier_from(keys, "0")) != nullptr);
}

TEST(a_client_key_must_belong_to_its_verifier) {
    KeyCache cache(key_of('t'));
    const ScramKeys keys = derive_scram_keys("pencil", "salt", kFew);
    const ScramVerifier verifier = verifier_from(keys, "salt");
    cache.remember_client_key(verifier, keys.server_key);
    assert_false(cache.client_key(verifier) != nullptr);
    cache.remember_client_key(verifier, keys.client_key);
    cache.remember_client_key(verifier, keys.client_key);
    assert_true(cache.client_key(verifier) != nullptr);
    ScramVerifier other = verifier;
    other.salt = "talc";
    assert_false(cache.client_key(other) != nullptr);
    assert_int_equal(cache.size(), 1);
}

TEST(precomputing_is_bounded_and_resumes) {
    FileProblems problems;
    const auto file =
        PasswordFile::parse("a:TEXT1\nb:TEXT2\nc:TEXT3\nd:md538f591e5ee08fc954ca8f09e3078a243\n", "f", problems);
    KeyCache cache(key_of('t'));
    assert_int_equal(cache.precompute(*file, 2), 2);
    assert_int_equal(cache.precompute(*file, 2), 1);
    assert_int_equal(cache.precompute(*file, 2), 0);
    assert_int_equal(cache.size(), 3);
    const ScramVerifier verifier = cache.verifier_for("a", std::get<PlainSecret>(*file->find("a")));
    const size_t entries_after_use = cache.size();
    assert_int_equal(entries_after_use, 3);
    assert_int_equal(verifier.iterations, kDefaultScramIterations);
    assert_true(verifier.salt == cache.salt_for("a"));
}

// ---- The choice of an exchange ----

using Method = ClientAuthMethod;

TEST(the_ssl_mode_requires_encryption_or_a_certificate) {
    const PeerAddress remote = *PeerAddress::from_text("192.0.2.1");
    sockaddr_un path{.sun_family = AF_UNIX, .sun_path = {}};
    const PeerAddress local = *PeerAddress::from_sockaddr(reinterpret_cast<sockaddr *>(&path), sizeof path);
    EncryptedClient nobody, known;
    known.certificate_verified = true;
    std::string found;
    for (const auto mode :
         {ClientEncryption::off, ClientEncryption::on, ClientEncryption::required, ClientEncryption::verified}) {
        for (const EncryptedClient *client :
             {static_cast<const EncryptedClient *>(nullptr), static_cast<const EncryptedClient *>(&nobody),
              static_cast<const EncryptedClient *>(&known)}) {
            const std::string_view missing = missing_encryption(mode, remote, client);
            found += missing.empty() ? "-" : missing.ends_with("encryption") ? "e" : "c";
        }
        found += missing_encryption(mode, local, nullptr).empty() ? " " : "! ";
    }
    assert_string_equal(found.c_str(), "--- --- e-- ec- ");
}

TEST(clients_are_asked_for_what_their_entry_can_check) {
    const Secret plain = PlainSecret{SecretText("pencil")};
    const Secret md5 = Md5Secret{SecretText(std::string(32, '0'))};
    const Secret verifier = ScramVerifier{};
    struct Case {
        Method method;
        const Secret *secret;
        AuthExchange exchange;
        const char *doomed; // the log's detail, or empty
    };
    const char *no_entry = "User \"u\" has no entry in pool_passwd.";
    const Case cases[] = {
        {Method::trust, nullptr, AuthExchange::none, ""},
        {Method::trust, &md5, AuthExchange::none, ""},
        {Method::password, nullptr, AuthExchange::cleartext_password, no_entry},
        {Method::password, &plain, AuthExchange::cleartext_password, ""},
        {Method::password, &md5, AuthExchange::cleartext_password, ""},
        {Method::password, &verifier, AuthExchange::cleartext_password, ""},
        {Method::md5, nullptr, AuthExchange::md5_password, no_entry},
        {Method::md5, &plain, AuthExchange::md5_password, ""},
        {Method::md5, &md5, AuthExchange::md5_password, ""},
        {Method::md5, &verifier, AuthExchange::sasl_scram, ""},
        {Method::scram_sha_256, nullptr, AuthExchange::sasl_scram, no_entry},
        {Method::scram_sha_256, &plain, AuthExchange::sasl_scram, ""},
        {Method::scram_sha_256, &md5, AuthExchange::sasl_scram,
         "User \"u\" has an md5 password hash, which scram-sha-256 cannot use."},
        {Method::scram_sha_256, &verifier, AuthExchange::sasl_scram, ""},
    };
    for (const auto &c : cases) {
        const ClientAuthDecision decision = decide_client_auth(c.method, "u", c.secret);
        assert_int_equal(decision.exchange, c.exchange);
        assert_string_equal(decision.log_detail.c_str(), c.doomed);
        assert_int_equal(decision.doomed, *c.doomed != '\0');
    }
}

TEST(a_server_request_needs_a_suitable_secret) {
    const Secret plain = PlainSecret{SecretText("pencil")};
    const Secret md5 = Md5Secret{SecretText(std::string(32, '0'))};
    const Secret verifier = ScramVerifier{};
    using Request = ServerAuthRequest;
    const struct {
        Request request;
        const Secret *secret;
        bool have_client_key;
        bool possible;
    } cases[] = {
        {Request::cleartext_password, nullptr, false, false},
        {Request::md5_password, nullptr, false, false},
        {Request::sasl_scram, nullptr, false, false},
        {Request::cleartext_password, &plain, false, true},
        {Request::md5_password, &plain, false, true},
        {Request::sasl_scram, &plain, false, true},
        {Request::cleartext_password, &md5, false, false},
        {Request::md5_password, &md5, false, true},
        {Request::sasl_scram, &md5, false, false},
        {Request::sasl_scram, &md5, true, false},
        {Request::cleartext_password, &verifier, true, false},
        {Request::md5_password, &verifier, true, false},
        {Request::sasl_scram, &verifier, false, false},
        {Request::sasl_scram, &verifier, true, true},
    };
    for (const auto &c : cases) {
        const Status status = decide_server_auth(c.request, c.secret, c.have_client_key);
        assert_int_equal(static_cast<bool>(status), c.possible);
        if (!c.possible) {
            assert_true(status.error().message.starts_with(c.request == Request::sasl_scram && c.secret == &verifier
                                                               ? "the stored SCRAM-SHA-256 verifier "
                                                               : "the server asks for "));
            assert_string_equal(status.error().sqlstate.c_str(), "28000");
        }
    }
}

TEST(trust_is_allowed_only_from_this_host) {
    for (const char *local : {"127.0.0.1", "127.255.255.255", "::1", "::ffff:127.0.0.1"}) {
        const auto address = PeerAddress::from_text(local);
        assert_true(address && trust_allowed(*address, false) && trust_allowed(*address, true));
    }
    for (const char *remote : {"128.0.0.1", "10.0.0.1", "126.255.255.255", "::", "::2", "fe80::1", "1::1",
                               "::ffff:10.0.0.1", "0.0.0.0", "::127.0.0.1"}) {
        const auto address = PeerAddress::from_text(remote);
        assert_true(address && !trust_allowed(*address, false) && trust_allowed(*address, true));
    }
    assert_true(trust_allowed(PeerAddress{}, false)); // a Unix-domain socket
}

template <class T> std::string peer(const T &address, size_t size = sizeof(T)) {
    const auto parsed =
        PeerAddress::from_sockaddr(reinterpret_cast<const sockaddr *>(&address), static_cast<socklen_t>(size));
    return parsed ? parsed->text() : "nothing";
}

TEST(socket_addresses_are_read) {
    sockaddr_un local{};
    local.sun_family = AF_UNIX;
    sockaddr_in in{};
    in.sin_family = AF_INET;
    inet_pton(AF_INET, "192.0.2.7", &in.sin_addr);
    sockaddr_in6 in6{};
    in6.sin6_family = AF_INET6;
    inet_pton(AF_INET6, "2001:db8::7", &in6.sin6_addr);
    sockaddr_in6 mapped = in6;
    inet_pton(AF_INET6, "::ffff:192.0.2.7", &mapped.sin6_addr);
    sockaddr_in other{};
    other.sin_family = AF_APPLETALK;
    // An unnamed Unix-domain peer has an address of two bytes.
    const std::pair<std::string, const char *> cases[] = {
        {peer(local), "[local]"},
        {peer(local, sizeof(sa_family_t)), "[local]"},
        {peer(in), "192.0.2.7"},
        {peer(in6), "2001:db8::7"},
        {peer(mapped), "192.0.2.7"},
        {peer(in, sizeof in - 1), "nothing"},
        {peer(in6, sizeof in6 - 1), "nothing"},
        {peer(local, 1), "nothing"},
        {peer(other), "nothing"},
    };
    for (const auto &[got, expected] : cases) {
        assert_string_equal(got.c_str(), expected);
    }
}

TEST(only_numeric_addresses_are_read) {
    for (const std::string_view text :
         {std::string_view("localhost"), std::string_view(""), std::string_view("10.0.0"),
          std::string_view("10.0.0.256"), std::string_view("::1%lo"), std::string_view("1::1::1"),
          std::string_view("10.0.0.1\0", 9),
          std::string_view("0000000000000000000000000000000000000000000000000000000000001::")}) {
        assert_false(PeerAddress::from_text(text).has_value());
    }
}
