mod hostile;
mod limits;
mod names;
mod peers;
mod shortcuts;
mod world;
