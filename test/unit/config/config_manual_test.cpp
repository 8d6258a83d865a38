// The generated texts: the sample loads, and with its settings uncommented it still gives the defaults.
#include "config/config_reader.h"
#include "config/parameters.h"
#include "unit/config/test_configs.h"

#include <cstdio>
#include <cstdlib>

#include "unit/test.h"

using namespace pgbalancer;
using namespace pgbalancer::test;

std::string printed(void (*print)(std::FILE *)) {
    char *data = nullptr;
    size_t size = 0;
    std::FILE *out = open_memstream(&data, &size);
    print(out);
    std::fclose(out);
    std::string text(data, size);
    std::free(data);
    return text;
}

TEST(the_sample_loads_unchanged) {
    const ConfigLoad load = load_conf(printed(print_sample));
    const ConfigLoad minimal = load_conf("backend_hostname0 = localhost\n");
    assert_true(load.config.has_value());
    assert_string_equal(problems_of(load).c_str(), problems_of(minimal).c_str());
    assert_true(changed_parameters(*load.config, *minimal.config).empty());
}

TEST(the_sample_shows_the_defaults_of_all_parameters) {
    std::string text;
    size_t settings = 0;
    const std::string sample = printed(print_sample);
    for (std::string_view rest = sample; !rest.empty();) {
        const std::string_view line = take_until(rest, '\n');
        const bool comment = line.starts_with("# ") || line == "#";
        if (!line.empty() && !comment) {
            text += std::string(line.substr(line[0] == '#' ? 1 : 0)) + "\n";
            settings++;
        }
    }
    const ConfigLoad load = load_conf(text);
    const ConfigLoad minimal = load_conf("backend_hostname0 = localhost\n");
    assert_int_equal(settings, parameter_table().size());
    assert_true(load.config.has_value());
    assert_true(changed_parameters(*load.config, *minimal.config).empty());
}

TEST(lines_are_not_too_long_and_have_no_space_at_the_end) {
    const std::string both = printed(print_sample) + printed(print_manual);
    for (std::string_view rest = both; !rest.empty();) {
        const std::string_view line = take_until(rest, '\n');
        const bool whole = line.contains("SELECT "); // a value that is a statement
        if ((line.size() > 180 && !whole) || line.ends_with(' ')) {
            fail_msg("%s", std::string(line).c_str());
        }
    }
}

TEST(the_sample_begins_with_what_most_users_need) {
    const std::string sample = printed(print_sample);
    const std::string first = sample.substr(0, sample.find("# --- Connections ---"));
    size_t settings = 0;
    for (std::string_view rest = first; !rest.empty();) {
        const std::string_view line = take_until(rest, '\n');
        settings += line.size() > 1 && !line.starts_with("# ") ? 1 : 0;
    }
    assert_in_range(settings, 15, 25);
    assert_true(first.contains("\nbackend_hostname0 = "));
    assert_true(first.contains("\n#pool_passwd = "));
}

TEST(the_manual_has_every_parameter_in_its_section) {
    const std::string manual = printed(print_manual);
    for (const Parameter &parameter : parameter_table()) {
        const std::string name = fmt::format("`{}{}`", parameter.name, parameter.numbered() != Numbered::no ? "N" : "");
        const size_t section = manual.find(fmt::format("\n## {}\n", section_title(parameter.section)));
        const bool may_be_listed = parameter.help.starts_with("Overrides ");
        assert_true(manual.find(may_be_listed ? name : "\n### " + name + "\n", section) <
                    manual.find("\n## ", section + 1));
    }
}

// The manual says so, and only lists their names.
TEST(a_parameter_that_overrides_another_has_its_type_and_marks) {
    for (const Parameter &parameter : parameter_table()) {
        std::string_view help = parameter.help;
        if (take_until(help, ' ') == "Overrides") {
            const Parameter &general = *find_parameter(take_until(help, ' ')).value().parameter;
            assert_true(parameter.info().name == general.info().name);
            assert_string_equal(parameter.info().range.c_str(), general.info().range.c_str());
            assert_true(parameter.change.guarded == general.change.guarded);
            assert_true(parameter.change.reloadable == general.change.reloadable);
        }
    }
}

// Loads the example in the manual.
TEST(the_yaml_of_the_manual_loads) {
    const std::string manual = printed(print_manual);
    const size_t start = manual.find("```yaml\n") + 8;
    const ConfigLoad load = load_yaml(manual.substr(start, manual.find("```", start) - start));
    assert_true(load.config.has_value());
    assert_int_equal(load.config->backends.size(), 2);
    assert_int_equal(load.config->backends[1].id, 7);
    assert_int_equal(load.config->peers.size(), 2);
}

// roff takes a dot or a quote at the start of a line, and every backslash, for its own.
TEST(the_man_page_shows_text_as_it_is) {
    const std::string page =
        man_page_text("# Title\n\n*Generated*\n\nSee [the rules](X.md#y) of `a\\b`.\n'quoted'\n\n"
                      "| type | how |\n|---|---|\n| path | `.x` |\n\n### `port`\n\n*integer*\n\n.dot\n");
    assert_string_equal(page.c_str(), "See the rules of \\fBa\\eb\\fP.\n\\(aqquoted\\(aq\n"
                                      ".TP\npath\n\\fB\\&.x\\fP\n.TP\n\\fBport\\fP\n\\fIinteger\\fP\n.IP\n\\&.dot\n");
}
