//! Whatever an operator does with a copy of the data, and whatever a disk does to one, a healthy
//! majority keeps serving and no acknowledged write is lost.

mod damage;
mod seeded;
mod starts;
mod steps;
