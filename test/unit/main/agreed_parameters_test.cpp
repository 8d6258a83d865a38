// Parameters that were changed by request at another pgbalancer, and what this one cannot take over of them.
#include "main/watchdog_client.h"

#include "common/log.h"
#include "config/overrides.h"

#include "unit/test.h"

using namespace pgbalancer;

// An instance that misses a file.
struct Instance {
    std::string missing = "ssl_cert = 'there'";
    std::string file;
    int tries = 0;
    AgreedParameters parameters{[this](const std::string &lines) -> Status {
        tries++;
        if (!missing.empty() && lines.find(missing) != std::string::npos) {
            return Error{"ssl_cert: no such file"};
        }
        file = merge_overrides(file, lines);
        parameters.note(file);
        return Ok{};
    }};

    Instance() {
        LogOptions quiet;
        quiet.level = LogLevel::fatal;
        (void)log_configure(quiet);
        parameters.note("");
    }
    bool has(std::string_view line) const { return file.find(line) != std::string::npos; }
};

const std::string kAgreed = merge_overrides("", "port = 1\nssl_cert = 'there'\n");

TEST(what_is_possible_is_taken_over) {
    Instance instance;
    instance.parameters.adopt(kAgreed);
    const std::string why = instance.parameters.refusal();
    const int tries = instance.tries;
    instance.parameters.adopt(kAgreed);
    instance.parameters.look();
    assert_true(instance.has("port = 1") && !instance.has("ssl_cert"));
    assert_string_equal(why.c_str(), "ssl_cert: no such file");
    assert_string_equal(instance.parameters.agreed().c_str(), kAgreed.c_str());
    assert_int_equal(instance.tries, tries); // not all the time
}

TEST(it_is_tried_again_when_the_configuration_was_read_again) {
    Instance instance;
    instance.parameters.adopt(kAgreed);
    instance.missing.clear();
    instance.parameters.note(instance.file);
    instance.parameters.look();
    assert_true(instance.has("ssl_cert = 'there'"));
    assert_string_equal(instance.parameters.refusal().c_str(), "");
}

TEST(who_leads_has_others_agree_on_what_is_changed_here) {
    Instance instance;
    instance.parameters.adopt(kAgreed);
    instance.file = merge_overrides(instance.file, "port = 2\n");
    instance.parameters.settle("port = 2\n");
    instance.parameters.note(instance.file);
    const std::string one = instance.parameters.agreed();
    instance.parameters.settle("ssl_cert\n");
    const std::string other = instance.parameters.agreed();
    assert_string_equal(one.c_str(), merge_overrides("", "port = 2\nssl_cert = 'there'\n").c_str());
    assert_string_equal(other.c_str(), merge_overrides("", "port = 2\n").c_str());
}

TEST(what_is_agreed_no_longer_is_refused_no_longer) {
    Instance instance;
    instance.parameters.adopt(kAgreed);
    instance.parameters.adopt(merge_overrides("", "port = 1\n"));
    assert_string_equal(instance.parameters.refusal().c_str(), "");
}
