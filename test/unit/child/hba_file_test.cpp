// What pool_hba and pool_ident include: which lines come from where, and what is wrong with them.
#include "child/login/hba_file.h"

#include <algorithm>
#include <map>

#include "unit/test.h"

using namespace pgbalancer;

class SomeFiles final : public AuthFiles {
  public:
    explicit SomeFiles(std::map<std::string, std::string> texts) : texts_(std::move(texts)) {}

    Text read(const std::string &path) override {
        const auto found = texts_.find(path);
        reads_++;
        return found == texts_.end() ? Text{.text = {}, .error = "No such file or directory", .missing = true}
                                     : Text{.text = found->second, .error = {}};
    }
    Result<std::vector<std::string>> list(const std::string &directory) override {
        std::vector<std::string> names;
        for (const auto &[path, text] : texts_) {
            if (path.starts_with(directory + "/")) {
                names.insert(names.begin(), path.substr(directory.size() + 1)); // in no good order
            }
        }
        return names.empty() ? Result<std::vector<std::string>>(Error{"No such file or directory"}) : names;
    }
    int reads() const { return reads_; }

  private:
    std::map<std::string, std::string> texts_;
    int reads_ = 0;
};

// Each record as "file:line field token,token;" or "file:line ! error;".
std::string records_of(std::map<std::string, std::string> texts) {
    SomeFiles files(std::move(texts));
    std::string out;
    for (const AuthRecord &record : read_auth_records(files.read("/d/main").text, "/d/main", files)) {
        out += record.location();
        if (!record.error.empty()) {
            out += " ! " + record.error + ";";
            continue;
        }
        for (const HbaField &field : record.fields) {
            out += " ";
            for (size_t i = 0; i < field.size(); i++) {
                out += (i == 0 ? "" : ",") + field[i].text;
            }
        }
        out += ";";
    }
    return out;
}

TEST(included_files_are_read_in_place) {
    const struct {
        std::map<std::string, std::string> texts;
        const char *records;
    } cases[] = {
        {{{"/d/main", "a b\n\n# c\nd \\\n e\nf"}}, "/d/main:1 a b;/d/main:4 d e;/d/main:6 f;"},
        {{{"/d/main", "a\ninclude x\nb"}, {"/d/x", "\nc"}}, "/d/main:1 a;/d/x:2 c;/d/main:3 b;"},
        {{{"/d/main", "include /e/x"}, {"/e/x", "include y"}, {"/e/y", "c"}}, "/e/y:1 c;"},
        {{{"/d/main", "include \"a b\""}, {"/d/a b", "c"}}, "/d/a b:1 c;"},
        {{{"/d/main", "a\xc2\xa0 \"b\xc2\xa0\""}}, "/d/main:1 a b\xc2\xa0;"}, // no-break spaces
        {{{"/d/main", "a \xe2\x80\x9c"
                      "b\xe2\x80\x9d"}},
         "/d/main:1 ! this line contains typographic quotes; use \" instead;"},
        {{{"/d/main", "a \x93"
                      "b\x94"}}, // in the encoding of Windows
         "/d/main:1 ! this line contains typographic quotes; use \" instead;"},
        {{{"/d/main", "include x y"}}, "/d/main:1 include x y;"}, // two fields make an include
        {{{"/d/main", "include"}}, "/d/main:1 include;"},
        {{{"/d/main", "include x\nb"}},
         "/d/main:1 ! could not open file \"/d/x\": No such file or directory;/d/main:2 b;"},
        {{{"/d/main", "include_if_exists x\nb"}}, "/d/main:2 b;"},
        {{{"/d/main", "include_dir s"},
          {"/d/s/b.conf", "2"},
          {"/d/s/a.conf", "1"},
          {"/d/s/c", "3"},
          {"/d/s/.d.conf", "4"},
          {"/d/s/.conf", "5"}},
         "/d/s/a.conf:1 1;/d/s/b.conf:1 2;"},
        {{{"/d/main", "include_dir s"}}, "/d/main:1 ! could not open directory \"/d/s\": No such file or directory;"},
        {{{"/d/main", "a b,@x,c d"}, {"/d/x", "1 2,3\n# n\n\"@4\",@y"}, {"/d/y", "5"}},
         "/d/main:1 a b,1,2,3,@4,5,c d;"},
        {{{"/d/main", "a @ \"@x\" b"}}, "/d/main:1 a @ @x b;"},
        {{{"/d/main", "a @\"x y\" b"}, {"/d/x y", "1"}}, "/d/main:1 a 1 b;"},
        {{{"/d/main", "a @x b"}, {"/d/x", ""}}, "/d/main:1 a  b;"},
        {{{"/d/main", "a @x b\nc"}},
         "/d/main:1 ! could not open file \"/d/x\": No such file or directory;/d/main:2 c;"},
        {{{"/d/main", "a\n" + std::string("b\0c", 3) + "\nd"}},
         "/d/main:1 a;/d/main:2 ! this line contains a zero byte; save the file as UTF-8;"},
    };
    for (const auto &c : cases) {
        const std::string records = records_of(c.texts);
        assert_string_equal(records.c_str(), c.records);
    }
}

TEST(files_that_include_each_other_come_to_an_end) {
    const std::string once = records_of({{"/d/main", "include main"}});
    SomeFiles files(std::map<std::string, std::string>{{"/d/main", "include main\ninclude main\ninclude main\n"}});
    const auto records = read_auth_records("include main", "/d/main", files);
    const auto too_many = std::ranges::count_if(
        records, [](const AuthRecord &record) { return record.error == "more than 1000 files are included"; });
    assert_string_equal(once.c_str(), "/d/main:1 ! could not open file \"/d/main\": maximum nesting depth exceeded;");
    assert_true(std::ranges::none_of(records, &std::string::empty, &AuthRecord::error));
    assert_int_equal(files.reads(), 1000);
    assert_int_equal(too_many, 1);
}
