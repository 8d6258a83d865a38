// simulated_upgrade.h: the supervisor's part in `pgbalancer upgrade`, for the machines of simulation.h.
//
// The steps are those of main/upgrade.cpp and main/supervisor_upgrade.cpp, as far as the watchdog sees them in shared
// memory. The watchdog's part is the real code.
#pragma once

#include "simulation/watchdog/simulation.h"

#include <fmt/core.h>

namespace pgbalancer::test {

struct UpgradePlan {
    enum class Trouble : uint8_t {
        none,
        called_off,  // the hold fails, and the former program goes on
        taken_back,  // the next program fails, and executes the former program
        loses_power, // and starts again within seconds
        cut_off,     // from all other machines, for some seconds
    };

    int check_ms = 30;
    int busy_percent = 0; // how often the workers report a transaction that is in the way
    int hold_ms = 5;
    int absence_ms = 50; // between two programs
    Trouble trouble = Trouble::none;
    int trouble_ms = 0; // from the next program's start for `taken_back`, otherwise from the start of the hold
};

// The address outlasts such an absence: it is renewed every 0.5 s, and lives for 2 s.
inline constexpr int kQuickAbsenceMs = 1000;

inline UpgradePlan quick_plan(Simulation &world) {
    return {.check_ms = 5 + world.pick(300),
            .busy_percent = world.pick(2) * 50,
            .hold_ms = world.pick(2) == 0 ? world.pick(10) : world.pick(1000),
            .absence_ms = world.pick(2) == 0 ? 5 + world.pick(100) : std::min(world.pick(1500), kQuickAbsenceMs)};
}

inline UpgradePlan any_plan(Simulation &world) {
    UpgradePlan plan = quick_plan(world);
    plan.absence_ms += world.pick(3) == 0 ? world.pick(6000) : 0;
    plan.trouble = world.pick(3) == 0 ? UpgradePlan::Trouble::none : UpgradePlan::Trouble(1 + world.pick(4));
    plan.trouble_ms = world.pick(2) == 0 ? world.pick(200) : world.pick(3000);
    return plan;
}

// The upgrades that run in a simulation, at most one on each machine. Must live for as long as the simulation runs.
class Upgrades {
  public:
    explicit Upgrades(Simulation &world) : world_(world), runs_(static_cast<size_t>(world.size())) {}

    // Does nothing if the machine is down, or is being upgraded.
    void begin(int number, const UpgradePlan &plan) {
        Machine &machine = world_[number];
        if (!machine.is_up() || is_running(number)) {
            return;
        }
        world_.show(fmt::format("{} upgrades: absent for {} ms, trouble {} after {} ms", number, plan.absence_ms,
                                static_cast<int>(plan.trouble), plan.trouble_ms));
        machine.shm().upgrades = true;
        const int64_t hold_from_us = world_.now_us() + (machine.shm().leads_until_us != 0 ? kAnnouncementUs : 0);
        run(number) = {.plan = plan, .hold_from_us = hold_from_us};
        next(number, plan.check_ms, &Upgrades::watch);
    }

    bool any() {
        for (int i = 0; i < world_.size(); i++) {
            if (is_running(i)) {
                return true;
            }
        }
        return false;
    }

    int replaced = 0; // how often a program has ended for the next one

  private:
    using Trouble = UpgradePlan::Trouble;

    static constexpr int64_t kAnnouncementUs = 200 * kMs;
    static constexpr int64_t kTimeoutUs = 5 * kSecondUs;
    static constexpr int64_t kGateUs = 10 * kSecondUs;
    static constexpr int kWatchMs = 100;

    struct Run {
        UpgradePlan plan = {};
        int64_t hold_from_us = 0;
        int life = -1; // of the machine, while a step is due: the upgrade ends with its supervisor
        Bequest bequest = {};
        int64_t started_us = 0; // the next program
    };

    Run &run(int number) { return runs_[static_cast<size_t>(number)]; }
    bool is_running(int number) { return run(number).life == world_[number].life(); }

    void next(int number, int delay_ms, void (Upgrades::*step)(int)) {
        run(number).life = world_[number].life();
        world_.after(delay_ms * kMs, [=, this, life = run(number).life] {
            if (life == world_[number].life()) {
                run(number).life = -1;
                (this->*step)(number);
            }
        });
    }

    // As Upgrade::on_watched().
    void watch(int number) {
        WatchdogShm &shm = world_[number].shm();
        const Run &own = run(number);
        const bool may_hold = world_.now_us() >= own.hold_from_us && world_.pick(100) >= own.plan.busy_percent;
        shm.gives_up_vote = may_hold && (shm.gives_up_vote || shm.is_vote_needed);
        if (may_hold && !shm.is_vote_needed) {
            next(number, own.plan.hold_ms, &Upgrades::hand_over);
            world_.after(own.plan.trouble_ms * kMs, [=, this, trouble = own.plan.trouble] { strike(number, trouble); });
        } else if (world_.now_us() >= own.hold_from_us + kTimeoutUs) {
            call_off(number);
        } else {
            next(number, kWatchMs, &Upgrades::watch);
        }
    }

    void call_off(int number) {
        world_.show(fmt::format("{} calls its upgrade off", number));
        world_[number].shm().upgrades = false;
        world_[number].shm().gives_up_vote = false;
    }

    // As Supervisor::bequest() and Supervisor::replace_program().
    void hand_over(int number) {
        Machine &machine = world_[number];
        if (run(number).plan.trouble == Trouble::called_off || !machine.allows_upgrade()) {
            call_off(number);
            return;
        }
        if (const WatchdogView view = machine.view(); view.leader >= 0 && view.leader == view.self) {
            run(number).bequest = {.led_term = view.term,
                                   .led_until_us = std::min<int64_t>(machine.shm().leads_until_us, machine.now_us())};
        }
        replaced++;
        end_program(number);
    }

    void end_program(int number) {
        world_.show(fmt::format("{} ends its program; it has led term {}", number, run(number).bequest.led_term));
        world_[number].end_program();
        next(number, run(number).plan.absence_ms, &Upgrades::start_program);
    }

    // The former program gets the same bequest as the program that has failed.
    void start_program(int number) {
        Run &own = run(number);
        world_.show(fmt::format("{} starts a program", number));
        world_[number].start(own.bequest);
        own.started_us = world_.now_us();
        if (std::exchange(own.plan.trouble, Trouble::none) == Trouble::taken_back) {
            next(number, own.plan.trouble_ms, &Upgrades::end_program);
        } else {
            check_gate(number);
        }
    }

    // As Supervisor::check_gate().
    void check_gate(int number) {
        Machine &machine = world_[number];
        if (machine.shm().writes_until_us <= machine.now_us() && world_.now_us() < run(number).started_us + kGateUs) {
            next(number, 5, &Upgrades::check_gate);
        }
    }

    void strike(int number, Trouble trouble) {
        Machine &machine = world_[number];
        if (trouble == Trouble::cut_off && is_running(number)) {
            world_.show(fmt::format("{} is cut off", number));
            world_.separate(voter(number), true);
            world_.after(world_.pick(6000) * kMs, [=, this] { world_.separate(voter(number), false); });
        } else if (trouble == Trouble::loses_power && machine.is_up()) {
            world_.show(fmt::format("{} loses power", number));
            machine.lose_power();
            world_.after(world_.pick(4000) * kMs, [&machine] {
                if (!machine.is_up()) {
                    machine.start();
                }
            });
        }
    }

    Simulation &world_;
    std::vector<Run> runs_;
};

} // namespace pgbalancer::test
