// pool_passwd: entries, every error at once, the file itself.
#include "child/login/passwords.h"

#include "unit/test.h"

#include <cstdlib>
#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>

using namespace pgbalancer;

constexpr char kVerifier[] = "SCRAM-SHA-256$4096:zUxLsUmyUEMeNnvEEVyX4g==$3C41uxn3LelLOQEhNS9s+qCtZAdhMO04w9fp2F2Ye6w=:"
                             "X7KZejE2SRdnzqx4vv4t03t0Mg63AF9WViWeOOEDl10=";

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
        const std::string got = entry(*file, user);
        assert_string_equal(got.c_str(), expected.c_str());
    }
}

TEST(what_was_meant_otherwise_is_told) {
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
    };
    for (const auto &c : cases) {
        FileProblems problems;
        const auto file = PasswordFile::parse(c.line, "f", problems);
        const std::string got = file ? entry(*file, "a") : "(errors)", warnings = joined(problems.warnings);
        assert_string_equal(got.c_str(), c.entry);
        assert_string_equal(warnings.c_str(), c.warning);
    }
}

TEST(all_errors_are_told_at_once_and_no_secret) {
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
    assert_true(errors.find("hush") == std::string::npos);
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

TEST(the_first_user_of_a_file_with_a_byte_order_mark) {
    FileProblems problems;
    const TemporaryFile on_disk("\xef\xbb\xbf"
                                "a:TEXTpencil\nb:TEXTpencil\n",
                                0600);
    const auto file = PasswordFile::load(on_disk.path, problems);
    const bool found = file && file->find("a") != nullptr && file->size() == 2;
    assert_true(found);
}

TEST(what_is_not_a_file_is_an_error) {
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
